#!/bin/sh
# The readiness probe of a server. A rollout stops the group's next server when this succeeds.
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

fault=$(fault_of 127.0.0.1)
echo "$fault"
[ -z "$fault" ]
