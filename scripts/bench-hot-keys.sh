#!/usr/bin/env bash
# `make bench-hot-keys`: the effect of `hot_keys`. Two Redis servers, a proxy with two shards and
# the load generator share the machine's first two cores. One server asked directly, the proxy
# without the cache and the proxy with it take turns. Prints medians as Markdown.
#
# CODIS_BIN is a folder with existing builds of codis-proxy and codis-loadtest.
# ROUNDS=3, SECONDS_EACH=4, WARM_UP=10. LOADS is a regular expression for the rows to measure.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/install.sh redis-server=redis-server redis-cli=redis-tools
bin=${CODIS_BIN:-}
if [ -z "$bin" ]; then
    cargo build --release --locked --workspace --bins
    bin=${CARGO_TARGET_DIR:-target}/release
fi
rounds=${ROUNDS:-3}
seconds=${SECONDS_EACH:-4}
warm_up=${WARM_UP:-10}

scratch=$(mktemp -d)
started=()
trap '{ kill -KILL "${started[@]}"; wait; } 2>/dev/null || true; rm -rf "$scratch"' EXIT
first=$((20000 + RANDOM % 10000))
servers=()
for number in 0 1; do
    port=$((first + number))
    taskset -c 0,1 redis-server --port "$port" --bind 127.0.0.1 --dir "$scratch" --save "" \
        --appendonly no >"$scratch/server-$number" &
    started+=($!)
    servers+=("127.0.0.1:$port")
done
proxy_port=$((first + 2))
cat >"$scratch/proxy.toml" <<TOML
proxy_addr = "127.0.0.1:$proxy_port"
admin_addr = "127.0.0.1:$((first + 3))"
TOML
python3 - "$scratch/slots.json" "${servers[@]}" <<'PYTHON'
import json
import sys

path, *servers = sys.argv[1:]
slots = [
    {"id": slot, "backend_addr": servers[slot % 2], "backend_addr_group_id": slot % 2 + 1}
    for slot in range(1024)
]
json.dump(slots, open(path, "w"))
PYTHON
taskset -c 0,1 "$bin/codis-proxy" --ncpu=2 -c "$scratch/proxy.toml" \
    --fillslots "$scratch/slots.json" >"$scratch/proxy" 2>&1 &
started+=($!)
until redis-cli -p "$proxy_port" PING 2>/dev/null | grep -q PONG; do
    kill -0 "${started[2]}" || { cat "$scratch/proxy" >&2 && exit 1; }
    sleep 0.05
done

# cpu_us PID...: the CPU time of these processes so far, in microseconds.
cpu_us() {
    local pid
    for pid in "$@"; do cat "/proc/$pid/stat"; done |
        awk -v hz="$(getconf CLK_TCK)" '{ sum += $14 + $15 } END { printf "%d", sum * 1e6 / hz }'
}

# load PORT OPTION...: requests per second, then the CPU time per request of the servers, the proxy
# and the load generator, in microseconds.
load() {
    local port=$1 servers_us proxy_us TIMEFORMAT='%U %S'
    shift
    servers_us=$(cpu_us "${started[@]:0:2}") proxy_us=$(cpu_us "${started[2]}")
    {
        time taskset -c 0,1 "$bin/codis-loadtest" run -t "127.0.0.1:$port" -q --json --warmup 0s \
            --duration "${seconds}s" --threads 2 -c 100 "$@" 2>/dev/null >"$scratch/result"
    } 2>"$scratch/time"
    python3 - "$scratch" "$(($(cpu_us "${started[@]:0:2}") - servers_us))" \
        "$(($(cpu_us "${started[2]}") - proxy_us))" <<'PYTHON'
import json
import sys

folder, servers_us, proxy_us = sys.argv[1:]
result = json.load(open(f"{folder}/result"))["all"]
load_us = 1e6 * sum(map(float, open(f"{folder}/time").read().split()))
each = [f"{float(us) / result['replies']:.2f}" for us in (servers_us, proxy_us, load_us)]
print(round(result["per_second"]), *each)
PYTHON
}

# median COLUMN FILE
median() {
    sort -n -k "$1" "$2" | awk -v c="$1" -v n="$(((rounds + 1) / 2))" 'NR == n { print $c }'
}

# compare TITLE OPTION...: a row for each contender, with its medians.
compare() {
    local title=$1 port setting contender column
    local contenders=("one Redis" "hot_keys off" "hot_keys on")
    shift
    [[ $title =~ ${LOADS:-} ]] || return 0
    for ((round = 0; round < rounds; round++)); do
        for contender in "${contenders[@]}"; do
            port=$proxy_port setting=${contender#hot_keys }
            [ "$contender" != "one Redis" ] || port=$first setting=off
            redis-cli -p "$proxy_port" CONFIG SET hot_keys "$setting" >/dev/null
            # The cache takes some seconds to find hot keys, and to give up those that gain nothing.
            # All contenders get that load, so that all are measured after the same work.
            seconds=$warm_up load "$port" "$@" >/dev/null
            load "$port" "$@" >>"$scratch/$title-$contender"
        done
    done
    for contender in "${contenders[@]}"; do
        printf '| %s | %s |' "$title" "$contender"
        for column in 1 2 3 4; do
            printf ' %s |' "$(median "$column" "$scratch/$title-$contender")"
        done
        echo
    done
}

# fill PORT: writes the keys that are read below.
fill() {
    "$bin/codis-loadtest" run -t "127.0.0.1:$1" -q --warmup 0s --keys 1000000 --distribution seq \
        --mix set -P 64 -n 1000000 >/dev/null 2>&1
}

# The first server gets all keys, as it is also asked directly.
fill "$first"
fill "$proxy_port"
echo "| load | | requests/s | CPU us: servers | proxy | load generator |"
echo "|---|---|--:|--:|--:|--:|"
compare "one key" --keys 1 --mix get
compare "one key, P=16" --keys 1 --mix get -P 16
mixed=(--keys 1000000 --mix "get=95,set=5")
compare "zipf" "${mixed[@]}" --distribution zipf:0.99
compare "zipf, P=16" "${mixed[@]}" --distribution zipf:0.99 -P 16
compare "zipf, P=16, no writes" --keys 1000000 --mix get --distribution zipf:0.99 -P 16
compare "uniform" "${mixed[@]}"
