#!/bin/sh
# The readiness probe of a server: it asks the leader. Without a leader, the last answer stays.
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

# The probe has its own limit. BusyBox's `timeout` would leave a zombie for the server at each call.
time_limit=
add_word codis-asks
is_answered codis-ready || { echo "it is no master that serves, nor a replica in sync" && exit 1; }
# Clients change the data from now on, which start-server.sh must know.
rm -f .loading || true
