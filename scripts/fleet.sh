#!/usr/bin/env bash
# `make fleet`: random histories on real servers. See docs/internals/testing.md.
#
#   SEEDS     the number of seeds: 100, or 1 if SEED is set
#   SEED      the first seed: 0
#   JOBS      how many seeds run at a time: two per core
#   RELEASE   a release or a commit whose programs are tested in place of this build
#   OF        a folder with the programs to test
#   NAMES     if set, only the moves of each seed's host names
#   PRESSURE  if set, only each seed's stall, slow pipeline or full disk
#   MACHINES  if set, only the product whose machines and zones die
#   STANDBY   if set, every seed has a standby
#   PAIRS     if set, the pairs of the table of operations instead: all, or number SEED
set -euo pipefail
[ -z "${OF:-}" ] || OF=$(realpath "$OF")
cd "$(dirname "$0")/.."

scripts/install.sh ip=iproute2 tc=iproute2 faketime=faketime
scripts/need-rust.sh
scripts/servers.sh install

target=${CARGO_TARGET_DIR:-target}
build=(--bin codis-fleet)
if [ -n "${RELEASE:-}" ]; then
    OF=$(scripts/build-release.sh "$RELEASE")
elif [ -z "${OF:-}" ]; then
    build+=(--bin codis-proxy --bin codis-meta --bin codis-admin)
fi
cargo build --locked --workspace "${build[@]}"

[ -z "${SEED:-}" ] || : "${SEEDS:=1}"
[ -z "${PAIRS:-}" ] || : "${SEEDS:=10000}"
exec "$target/debug/codis-fleet" --programs "${OF:-$target/debug}" --logs "$target/fleet" \
    --seed "${SEED:-0}" --seeds "${SEEDS:-100}" --jobs "${JOBS:-$((2 * $(nproc)))}" \
    ${NAMES:+--only-names} ${PRESSURE:+--only-pressure} ${MACHINES:+--only-machines} \
    ${STANDBY:+--only-standby} ${PAIRS:+--only-pairs}
