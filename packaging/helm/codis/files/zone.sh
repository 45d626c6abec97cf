#!/bin/sh
# Prints the zone of this pod, or nothing if it is unknown.
set -eu

if [ -s /etc/codis-pod/zone ]; then
    cat /etc/codis-pod/zone
else
    sed -n "s/^$NODE //p" /etc/codis-zones/nodes
fi
