#!/usr/bin/env bash
# `make bench`: CPU and latency compared with the installed peers, memory, new connections, the cost
# of the load generators, and the speed of the engine. The tables are printed and saved in
# bench/results/. With FILL=1 the shapes also replace their tables in docs/performance.md. This
# takes about an hour. QUICK=1 takes a few minutes, and only checks that everything works.
# `scripts/bench.sh shapes` runs a single part: shapes, latency, connections, waiting, memory, load
# or engine.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/install.sh redis-server=redis-server redis-benchmark=redis-tools nutcracker=nutcracker \
    openssl=openssl ip=iproute2
cargo build --release --locked --workspace --bins
bin=${CARGO_TARGET_DIR:-target}/release
mkdir -p bench/results
stamp=$(date -u +%Y%m%d-%H%M%S)
quick=${QUICK:-}
only=${1:-}

# fill PART FILE: replaces the text between the part's marks in docs/performance.md, if it has any.
# Goals and dates stay in bench/results/.
fill() {
    local doc=docs/performance.md scratch
    scratch=$(mktemp)
    awk -v begin="<!-- bench: $1 -->" -v end="<!-- end: $1 -->" -v file="$2" '
        $0 == begin {
            print; print ""
            while ((getline line < file) > 0) {
                if (length(line) > 120) sub(/; commit /, ";\ncommit ", line)
                if (line !~ /^(# |Goals:|Measured on )|: (met|NOT MET)$/) print line
            }
            print ""; skip = 1
        }
        $0 == end { skip = 0 }
        !skip && $0 != begin { print }' "$doc" | cat -s >"$scratch"
    mv "$scratch" "$doc"
}

# part NAME COMMAND...
part() {
    local name=$1 result=bench/results/$stamp-$1.md
    shift
    [ -z "$only" ] || [ "$only" = "$name" ] || return 0
    {
        "$@"
        # shellcheck disable=SC2016 # Markdown's backquotes
        printf '\nMeasured on %s by `%s`.\n' "$(date -u +%Y-%m-%d)" "$*"
    } | tee "$result"
    [ -z "${FILL:-}" ] || fill "$name" "$result"
}

# The host takes back the idle cores of a virtual machine, and the time to wake them up would
# distort the latencies. So idle cores poll for a while first, if the kernel supports that and this
# user may enable it.
halt_poll=/sys/module/haltpoll/parameters/guest_halt_poll_ns
was=
awake() {
    [ -w "$halt_poll" ] || return 0
    was=$(cat "$halt_poll")
    trap asleep EXIT
    echo 200000 >"$halt_poll"
}
asleep() {
    [ -z "$was" ] || echo "$was" >"$halt_poll"
    was=
}

# size USUAL QUICK
size() {
    if [ -z "$quick" ]; then echo "$1"; else echo "$2"; fi
}

proxy=(--proxy "$bin/codis-proxy")
namespace=()
unshare --map-root-user --net true 2>/dev/null || namespace=(--loopback-only)
part shapes "$bin/codis-bench-shapes" "${proxy[@]}" "${namespace[@]}" --rounds "$(size 5 1)" \
    --percent "$(size 100 2)"
awake
part latency "$bin/codis-bench-latency" "${proxy[@]}" --plots docs/plots \
    --threads --load-core 1 --rounds "$(size 101 3)"
part connections "$bin/codis-bench-connections" "${proxy[@]}" --rounds "$(size 5 1)"
asleep
part waiting "$bin/codis-bench-waiting" "${proxy[@]}" --rounds "$(size 5 1)"
part memory "$bin/codis-bench-memory" "${proxy[@]}"
export CODIS_LOADTEST_BINARY=$bin/codis-loadtest
part load scripts/bench-load.sh
part engine bench/engine.sh
