#!/bin/sh
# Starts a server with new values, and fails with its log if it does not answer.
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

# Argo CD runs the hooks of an upgrade before an installation too, and before the Secrets exist.
if is_gone "$RELEASE-meta-0.$RELEASE-meta" && is_gone "$RELEASE-group-1-0.$RELEASE-server"; then
    echo "nothing is installed yet"
    exit 0
fi
sh /etc/codis/start-server.sh >server.log 2>&1 &
for _ in $(seq 100); do
    [ "$(ask 127.0.0.1 ping)" != PONG ] || exit 0
    kill -0 $! 2>/dev/null || break
    sleep 0.2
done
cat server.log >&2
echo "error: with these values, a server does not start, or does not answer at port 6379." \
    "Correct server.config, server.image or server.program. Nothing was changed." >&2
exit 1
