#!/usr/bin/env bash
# Tests client libraries in each of their modes while a master is killed, slots move, and proxies
# join, drain and die. See loadtest/clients/README.md.
#
# CODIS_LOADTEST_BINARY names an existing build, next to the other programs. CODIS_CLIENTS_PACKAGES
# names a folder that keeps the packages for the next run.
set -euo pipefail
cd "$(dirname "$0")/.."

tests=loadtest/clients/faults
# Debian installs HAProxy there.
PATH=$PATH:/usr/sbin
scripts/need-node.sh
scripts/install.sh redis-server=redis-server python3=python3 php=php-cli \
    haproxy=haproxy go=golang-go
python3 -c 'import venv, ensurepip' 2>/dev/null ||
    scripts/install.sh python3-venv-is-missing=python3-venv
php -r 'exit((int) !extension_loaded("redis"));' || scripts/install.sh phpredis-is-missing=php-redis
go_path=/usr/share/gocode
[ -d $go_path/src/gopkg.in/redis.v5 ] ||
    scripts/install.sh go-redis-is-missing=golang-gopkg-redis.v5-dev

if [ -n "${CODIS_LOADTEST_BINARY:-}" ]; then
    bins=$(dirname "$CODIS_LOADTEST_BINARY")
else
    cargo build --locked --release --workspace --bins
    bins=${CARGO_TARGET_DIR:-target}/release
fi

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
packages=${CODIS_CLIENTS_PACKAGES:-$folder/packages}/faults
[ -x "$packages/venv/bin/pip" ] || python3 -m venv "$packages/venv"
"$packages/venv/bin/pip" install --quiet --disable-pip-version-check -r $tests/requirements.txt
cp $tests/{package.json,client.mjs} "$packages"
(cd "$packages" && npm install --silent --no-audit --no-fund)
GO111MODULE=off GOPATH=$go_path go build -o "$packages/go-redis" $tests/client.go

setpriv --pdeathsig KILL -- "$packages/venv/bin/python" -B $tests/run.py "$bins" "$packages" \
    "$folder" && exit
trap - EXIT
echo "error: the tests with faults have failed; the logs are in $folder" >&2
exit 1
