#!/usr/bin/env bash
# `make bench`: bench.sh [shapes|latency|stalls|connections|memory|shards]. Compares the proxy with
# the installed peers. The tables are printed and saved in bench/results/. The default part, the
# shapes of load, also replaces its tables in docs/performance.md and README.md if Predixy is
# installed. QUICK=1 only checks that a part works.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/install.sh redis-server=redis-server redis-benchmark=redis-tools nutcracker=nutcracker \
    openssl=openssl ip=iproute2
cargo build --release --locked --workspace --bins
bin=${CARGO_TARGET_DIR:-target}/release
part=${1:-shapes} quick=${QUICK:-}
mkdir -p bench/results
result=bench/results/$(date -u +%Y%m%d-%H%M%S)-$part.md

# rewrite FILE AWK_PROGRAM: edits a page. The program reads the result first.
rewrite() {
    local text
    text=$(awk -F' [|] ' "$2" "$result" "$1" | cat -s)
    printf '%s\n' "$text" >"$1"
}

# shellcheck disable=SC2016 # the variables are awk's
update_docs() {
    rewrite docs/performance.md '
        NR == FNR { if (/; commit /) sub(/; Redis /, ";\nRedis "); if (!/^# /) tables = tables $0 "\n"; next }
        $0 == "<!-- end: shapes -->" { skip = 0 }
        !skip { print }
        $0 == "<!-- bench: shapes -->" { print "\n" tables; skip = 1 }'
    # The README names some of the rows, and shows the lowest figure of each in bold.
    rewrite README.md '
        NR == FNR && $1 == "| µs" { for (i = 2; i <= NF; i++) column[$i] = i }
        NR == FNR { rows[$1] = $0; next }
        $1 == "| CPU per request, µs" {
            print $1 " | Codis | deployed | deployed, epoll | Predixy | twemproxy |"
            print "|---|--:|--:|--:|--:|--:|"
            inside = getline
            next
        }
        !/^[|]/ { inside = 0 }
        inside && split(rows[$1], cell, / [|] /) {
            count = split("codis-proxy;deployed;deployed, epoll;predixy;nutcracker", names, ";")
            least = 1
            for (i = 1; i <= count; i++) {
                cost[i] = cell[column[names[i]]]
                if (cost[i] + 0 < cost[least] + 0) least = i
            }
            cost[least] = "**" cost[least] "**"
            row = $1
            for (i = 1; i <= count; i++) row = row " | " cost[i]
            $0 = row " |"
        }
        { print }'
}

# The host takes back the idle cores of a virtual machine, and the time to wake them up would
# distort the latencies. So idle cores poll for a while first, if the kernel supports that and this
# user may enable it.
keep_cores_awake() {
    halt_poll=/sys/module/haltpoll/parameters/guest_halt_poll_ns
    [ -w $halt_poll ] || return 0
    was=$(cat $halt_poll)
    trap 'echo "$was" >$halt_poll' EXIT
    echo 200000 >$halt_poll
}

# size USUAL QUICK
size() {
    if [ -z "$quick" ]; then echo "$1"; else echo "$2"; fi
}

case $part in
shapes)
    options=(--rounds "$(size 5 1)" --percent "$(size 25 2)")
    unshare --map-root-user --net true 2>/dev/null || options+=(--loopback-only)
    ;;
latency)
    keep_cores_awake
    options=(--plots docs/plots --threads --load-core 1 --rounds "$(size 101 3)")
    ;;
stalls)
    keep_cores_awake
    options=(--rounds "$(size 3 1)" --seconds "$(size 60 3)")
    ;;
connections)
    keep_cores_awake
    options=(--rounds "$(size 5 1)")
    ;;
memory) options=() ;;
shards) options=(--rounds "$(size 21 1)") ;;
*)
    echo "error: the parts are shapes, latency, stalls, connections, memory and shards" >&2
    exit 2
    ;;
esac
"$bin/codis-bench-$part" --proxy "$bin/codis-proxy" "${options[@]}" | tee "$result"
if [ "$part" = shapes ] && [ -z "$quick" ] && command -v predixy >/dev/null; then
    update_docs
fi
