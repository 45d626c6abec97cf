#!/usr/bin/env bash
# `make bench-scripts`: what the checks of scripts cost the servers. Each script is called directly
# on a server, and through a proxy with two groups, in turn. Prints medians as Markdown.
#
# CODIS_LOADTEST_BINARY names an existing build, next to the other programs.
# ROUNDS=51, CALLS=2000, SERVER=redis-server.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/install.sh redis-cli=redis-tools redis-benchmark=redis-tools
# shellcheck source=scripts/bench-product.sh
. scripts/bench-product.sh --groups 2
rounds=${ROUNDS:-51}
calls=${CALLS:-2000}
processes=()
for server in $(jq -r '.groups[].servers[]' "$scratch/cluster"); do
    processes+=("$(redis-cli -u "redis://$server" INFO server | grep ^process_id: | tr -dc 0-9)")
done

declared="
redis.call('set', KEYS[1], ARGV[1])
return redis.call('incr', KEYS[2])"

computed="
redis.call('set', KEYS[1], ARGV[1])
return redis.call('incr', KEYS[1] .. ':count')"

# The proxy cannot see which argument is a key, so the checks ask the server.
indirect="
redis.call('set', KEYS[1], ARGV[1])
return redis.call(ARGV[2], KEYS[1] .. ':count')"

# The life of a job, in the manner of BullMQ: twelve keys besides the declared one.
queue="
local call, prefix = redis.call, ARGV[1]
local id = call('incr', KEYS[1])
local job = prefix .. id
if call('hexists', prefix .. 'meta', 'paused') == 1 then return 0 end
call('hset', job, 'name', 'mail', 'data', ARGV[2], 'opts', cjson.encode({ attempts = 3 }))
call('lpush', prefix .. 'wait', id)
call('zadd', prefix .. 'marker', 0, '0')
call('zrangebyscore', prefix .. 'delayed', 0, id, 'limit', 0, 1)
call('rpoplpush', prefix .. 'wait', prefix .. 'active')
call('set', job .. ':lock', 'token', 'px', 30000)
call('srem', prefix .. 'stalled', id)
call('scard', job .. ':dependencies')
call('lrem', prefix .. 'active', -1, id)
call('hincrby', prefix .. 'metrics', 'completed', 1)
call('xadd', prefix .. 'events', 'maxlen', '~', 1000, '*', 'event', 'completed', 'jobId', id)
call('del', job, job .. ':lock', job .. ':logs')
return id"

# The same, but the proxy cannot see where its keys come from.
opaque=${queue/"redis.call, ARGV[1]"/"redis.call, ARGV[1]:lower()"}

# many CALLS: a script that uses the 20,000 keys which a set lists, as caches with tags do.
many() {
    echo "local all = redis.call('smembers', KEYS[1]) $1"
}
declare -A addresses=([direct]=$(jq -r '.groups[0].servers[0]' "$scratch/cluster") [checked]=$proxy)
for target in "${addresses[@]}"; do
    redis-cli -u "redis://$target" EVAL "for i = 1, 20000 do
        redis.call('sadd', KEYS[1], 'page:{shop}:' .. i) redis.call('set', 'page:{shop}:' .. i, 1)
    end" 1 "tag:{shop}" >/dev/null
done
singly=$(many "for i = 1, #all do redis.call('touch', all[i]) end")
batched=$(many "for i = 1, #all, 1000 do redis.call('touch', unpack(all, i, i + 999)) end")
protected=$(many "for i = 1, #all do redis.pcall('expire', all[i], 9000) end")

# The CPU time of the servers' main threads so far, in nanoseconds.
cpu_ns() {
    local process ns sum=0
    for process in "${processes[@]}"; do
        read -r ns _ <"/proc/$process/schedstat"
        sum=$((sum + ns))
    done
    echo "$sum"
}

# measure TITLE SCRIPT ARGUMENT...: prints the title, and the servers' nanoseconds per call.
measure() {
    local digest before depth=$((calls < 100 ? calls : 100))
    digest=$(redis-cli -u "redis://$target" SCRIPT LOAD "$2")
    before=$(cpu_ns)
    # redis-benchmark fails at the first error of a call.
    redis-benchmark -h "${target%:*}" -p "${target##*:}" -q -c 1 -P "$depth" -n "$calls" \
        EVALSHA "$digest" "${@:3}" >"$scratch/load" 2>&1 || fail "$1: $(cat "$scratch/load")"
    printf '%s\t%d\n' "$1" "$((($(cpu_ns) - before) / calls))"
}

ways=(direct checked)
for ((round = 0; round < rounds; round++)); do
    for way in "${ways[@]}"; do
        target=${addresses[$way]}
        {
            measure "12 computed keys, with a hash tag" "$queue" 1 "{mail}:id" "{mail}:" data
            measure "the same, with a placement rule" "$queue" 1 bull:mail:id bull:mail: data
            measure "the same, with a computed prefix" "$opaque" 1 bull:mail:id bull:mail: data
            measure "one computed key, with a hash tag" "$computed" 1 "{user:42}" value
            measure "the same, with a computed command" "$indirect" 1 "{user:42}" value incr
            calls=2 measure "20,000 computed keys of one tag" "$singly" 1 "tag:{shop}"
            calls=2 measure "the same, in batches" "$batched" 1 "tag:{shop}"
            calls=2 measure "the same, with pcall" "$protected" 1 "tag:{shop}"
            measure "only its KEYS" "$declared" 2 "{user:42}" "{user:42}:count" value
        } >>"$scratch/$way"
    done
    ways=("${ways[1]}" "${ways[0]}")
done

echo "| The script uses | direct, µs | checked, µs | checked / direct |"
echo "|---|--:|--:|--:|"
# median TITLE WAY
median() {
    grep "^$1"$'\t' "$scratch/$2" | cut -f2 | sort -n | sed -n "$(((rounds + 1) / 2))p"
}
cut -f1 "$scratch/direct" | awk '!seen[$0]++' | while read -r title; do
    awk -v title="$title" -v direct="$(median "$title" direct)" -v on="$(median "$title" checked)" \
        'BEGIN { printf "| %s | %.1f | %.1f | %.2f |\n", title, direct / 1000, on / 1000, on / direct }'
done

# The sum of some fields of the servers' INFO.
total() {
    local server
    for server in $(jq -r '.groups[].servers[]' "$scratch/cluster"); do
        redis-cli -u "redis://$server" INFO
    done | awk -F: -v fields="^($1)$" '$1 ~ fields { sum += $2 } END { print sum }'
}

# growth FIELDS DEPTH SCRIPT: by how much each EVAL raises these fields, in pipelines of this depth.
growth() {
    local before
    before=$(total "$1")
    redis-benchmark -h "${target%:*}" -p "${target##*:}" -q -c 1 -P "$2" -n "$calls" -r 1000000000 \
        EVAL "$3" 1 "{user:42}" >"$scratch/load" 2>&1 || fail "$(cat "$scratch/load")"
    echo $((($(total "$1") - before) / calls))
}

printf '\n| EVAL with a computed prefix | direct, bytes | checked, bytes |\n|---|--:|--:|\n'
short="return redis.call('get', KEYS[1]:lower() .. ':n')"
for way in direct checked; do
    target=${addresses[$way]}
    {
        growth total_net_input_bytes 1 "$short"
        growth total_net_input_bytes 50 "$short"
        # redis-benchmark puts a random number in the place of `__rand_int__`.
        growth 'used_memory_scripts|used_memory_lua' 50 "$short -- __rand_int__"
    } >"$scratch/$way"
done
printf '%s\n' "sent per call" "the same, in pipelines of 50" "kept per new text" |
    paste - "$scratch/direct" "$scratch/checked" | sed 's/\t/ | /g; s/.*/| & |/'
