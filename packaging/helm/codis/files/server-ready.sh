#!/bin/sh
# The readiness probe of a server. A rollout stops the group's next server when this succeeds.
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

# The probe has its own limit. BusyBox's `timeout` would leave a zombie for the server at each call.
time_limit=
fault=$(fault_of 127.0.0.1)
echo "$fault"
[ -z "$fault" ] || exit 1
# Clients change the data from now on, which start-server.sh must know.
rm -f .loading || true
