#!/usr/bin/env bash
# Tests client libraries and applications from their registries, see loadtest/clients/README.md:
#
#     clients.sh [HOST:PORT [python|node|rust|applications|quick|SETUP ...]]
#
# With an empty address, it starts its own servers. `applications` then means all setups: redis,
# one-group, two-groups, pinned, advised and adopted. `make test-full` runs `quick`: a few
# applications that are quick to install and to run.
#
# CODIS_LOADTEST_BINARY names an existing build, next to the other programs. CODIS_CLIENTS_PACKAGES
# names a folder that keeps the packages of applications for the next run. CODIS_CLIENTS_PROGRAMS
# selects applications by the names of their files, such as "bullmq queue_rq".
set -euo pipefail
cd "$(dirname "$0")/.."

given=${1:-}
[ $# -gt 0 ] && shift
[ $# -eq 0 ] && set -- python node rust applications
all=loadtest/clients/applications
# The servers for the programs in $all/recent.
recent_release=redis-8.8
# How long a program may run. LiteLLM needs 20 s of CPU, and eight programs can share two cores.
limit_s=300
# How many programs the setup `adopted` tests at a time.
adopted_lanes=3
read -ra selected <<<"${CODIS_CLIENTS_PROGRAMS:-}"
# Some programs import others, which must leave no files in the repository.
export PYTHONDONTWRITEBYTECODE=1

if [ "$*" = quick ] && ! hint=$(scripts/need-node.sh 2>&1); then
    echo "NOT TESTED: applications, because ${hint#error: }" >&2
    exit 0
fi
scripts/need-node.sh
scripts/install.sh redis-server=redis-server python3=python3
python3 -c 'import venv, ensurepip' 2>/dev/null ||
    scripts/install.sh python3-venv-is-missing=python3-venv

# Ends the background jobs of this shell.
end_jobs() {
    local job
    for job in $(jobs -p | tac); do
        kill "$job" 2>/dev/null || true
        wait "$job" 2>/dev/null || true
    done
}

folder=$(mktemp -d)
trap 'end_jobs; rm -rf "$folder"' EXIT
packages=${CODIS_CLIENTS_PACKAGES:-$folder/packages}
address=$given
# The program that runs as each Redis server.
server=redis-server
setup=two-groups
[ -n "$given" ] && setup=server

if [ -n "${CODIS_LOADTEST_BINARY:-}" ]; then
    bins=$(dirname "$CODIS_LOADTEST_BINARY")
elif [ -z "$given" ]; then
    cargo build --locked --release --workspace --bins
    bins=${CARGO_TARGET_DIR:-target}/release
fi

# Waits until a command succeeds. The last background job must stay alive meanwhile.
await() {
    for _ in $(seq 600); do
        "$@" >/dev/null 2>&1 && return
        kill -0 $! 2>/dev/null || break
        sleep 0.1
    done
    echo "error: the servers for $setup did not start" >&2
    exit 1
}

# Starts a plain Redis, and sets `address`.
start_redis() {
    local port
    port=$(python3 -c 'import socket
print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
    "$server" --bind 127.0.0.1 --port "$port" --save '' --dir "$folder" >/dev/null &
    await redis-cli -p "$port" PING
    address=127.0.0.1:$port
}

# Starts this many groups and a proxy with two shards, and sets `address` and CODIS_META.
start_cluster() {
    local description
    description=$(mktemp -p "$folder")
    "$bins/codis-loadtest" cluster --groups "$1" --shards 2 --redis-server "$server" --json \
        >"$description" &
    await test -s "$description"
    read -r address CODIS_META < <(python3 -c 'import json, sys
cluster = json.load(sys.stdin)
print(cluster["proxies"][0]["address"], cluster["members"][0])' <"$description")
    export CODIS_META
}

python() {
    python3 -m venv "$folder/venv"
    "$folder/venv/bin/pip" install --quiet --disable-pip-version-check redis
    "$folder/venv/bin/python" loadtest/clients/python/redis_py.py "$address"
}

node_libraries() {
    cp loadtest/clients/node/*.mjs "$folder"
    (cd "$folder" && npm install --silent --no-audit --no-fund --no-save ioredis redis &&
        node ioredis.mjs "$address" && node node_redis.mjs "$address")
}

rust() {
    cargo run --quiet --locked --manifest-path loadtest/clients/rust/Cargo.toml \
        --target-dir "$folder/rust" -- "$address"
}

# Sets `name` and `command` for the test program in this file. The command still needs an address
# and a database.
describe() {
    name=$(basename "${1%.*}")
    case $1 in
    *.py) command=("$packages/$(basename "$(dirname "$1")")/bin/python" "$1") ;;
    *.mjs) command=(node "$packages/node/$name.mjs") ;;
    *.php) command=(php "$1") ;;
    *.rb) command=(ruby "$1") ;;
    esac
    command=(timeout "$limit_s" "${command[@]}")
}

# Records the result of the program `name`, and prints the text. A failure also shows its output.
record() {
    echo "$setup $1 $name" >>"$folder/results"
    if [ "$1" = fails ]; then
        printf 'error: %s: %s %s\n%s\n' "$setup" "$name" "$2" \
            "$(tail -n 20 "$folder/$setup.$name.output")" >&2
    else
        echo "$setup: $name $2"
    fi
}

# Runs these test programs against `address`. Every one must work. Only where keys may be on several
# servers, those in refused.txt need not.
every_program_must_work() {
    local file name command known code
    for file in "$@"; do
        describe "$file"
        known=
        [[ $setup = two-groups || $setup = server ]] &&
            known=$(sed -n "s/^$name: //p" $all/refused.txt)
        # In the background, so that a signal ends it at once.
        "${command[@]}" "$address" 0 >"$folder/$setup.$name.output" 2>&1 &
        code=0
        wait $! || code=$?
        if [ $code = 0 ]; then
            record works "works${known:+, although it is listed as refused: $known}"
        elif [ -n "$known" ]; then
            record refused "does not work: $known"
        elif [ $code = 124 ]; then
            record fails "has not ended within $limit_s s:"
        else
            record fails "fails:"
        fi
    done
}

# Runs those of these programs that are in refused.txt. Each gets a new cluster, so that the rules
# for one cannot help another.
advice_must_make_every_program_work() {
    local file name command
    for file in "$@"; do
        grep -q "^$(basename "${file%.*}"): " $all/refused.txt || continue
        start_cluster 2
        describe "$file"
        scripts/clients-advice.sh "$bins/codis-admin" "${command[@]}" "$address" \
            >"$folder/advice" 2>"$folder/$setup.$name.output" &
        if wait $!; then
            record works "works after: $(paste -sd ';' "$folder/advice")"
        else
            record fails "fails after: $(paste -sd ';' "$folder/advice")"
        fi
        end_jobs
    done
}

# Adopts and splits a new Redis for each of these programs that no other lane has taken. It runs in
# a subshell.
adoption_lane() {
    local file name command steps
    trap end_jobs EXIT
    for file in "$@"; do
        describe "$file"
        steps=$folder/$setup.$name.steps
        (set -o noclobber && : >"$steps") 2>/dev/null || continue
        "$packages/python/bin/python" loadtest/clients/adopted.py "$bins" "$server" \
            "${command[@]}" >"$steps" 2>"$folder/$setup.$name.output" &
        if wait $!; then
            record works "works after: $(paste -sd ';' "$steps")"
        else
            record fails "fails after: $(paste -sd ';' "$steps")"
        fi
    done
}

every_program_must_survive_adoption() {
    local lane lanes=()
    for _ in $(seq $adopted_lanes); do
        adoption_lane "$@" &
        lanes+=($!)
    done
    for lane in "${lanes[@]}"; do
        wait "$lane"
    done
}

# Moves slots to the other group and back, until the file `$setup.moving` is removed: 100 slots, or
# the slot with this number.
keep_moving() {
    local from=2 to=1 slots
    trap end_jobs EXIT
    while [ -e "$folder/$setup.moving" ]; do
        slots=(--from-gid "$from" --to-gid "$to" --count 100)
        [ $# -gt 0 ] && slots=(--beg "$1" --end "$1" --gid "$to")
        timeout 150 "$bins/codis-admin" slots migrate "${slots[@]}" --allow-separation --wait &
        wait $! || return
        echo "$setup move" >>"$folder/results"
        read -r from to <<<"$to $from"
    done
}

# Runs the programs in still.txt, then all others while slots move. The arguments are those of
# keep_moving.
every_program_must_work_while_slots_move() {
    local file mover still=() others=()
    for file in "${programs[@]}"; do
        if grep -q "^$(basename "${file%.*}"): " $all/still.txt; then
            still+=("$file")
        else
            others+=("$file")
        fi
    done
    every_program_must_work "${still[@]}"
    touch "$folder/$setup.moving"
    keep_moving "$@" >"$folder/$setup.moves" 2>&1 &
    mover=$!
    every_program_must_work "${others[@]}"
    rm "$folder/$setup.moving"
    wait "$mover" || {
        printf 'error: %s: slots could no longer move:\n%s\n' "$setup" \
            "$(tail -n 5 "$folder/$setup.moves")" >&2
        return 1
    }
}

# Tests all applications in `setup`. It runs in a subshell.
test_setup() {
    trap end_jobs EXIT
    test_programs "$all"/{{python,older,ai}/*.py,node/*.mjs,php/*.php,ruby/*.rb}
    end_jobs
    if [[ $setup = server && $(redis-cli -u "redis://$address" HTTL none FIELDS 1 f) != -2 ]]; then
        echo "NOT TESTED: $all/recent, because $address has no expiry of hash fields" >&2
        return
    fi
    server=$(scripts/servers.sh path $recent_release)
    test_programs "$all"/recent/*.py
}

# Starts the servers of `setup`, and tests those of these programs that are selected.
test_programs() {
    local file programs=()
    for file in "$@"; do
        if [[ ${#selected[@]} = 0 || " ${selected[*]} " = *" $(basename "${file%.*}") "* ]]; then
            programs+=("$file")
        fi
    done
    [ ${#programs[@]} -gt 0 ] || return 0
    case $setup in
    server) every_program_must_work "${programs[@]}" ;;
    redis)
        start_redis
        every_program_must_work "${programs[@]}"
        ;;
    one-group)
        start_cluster 1
        every_program_must_work "${programs[@]}"
        ;;
    two-groups)
        start_cluster 2
        every_program_must_work_while_slots_move
        ;;
    pinned)
        start_cluster 2
        "$bins/codis-admin" placement add --db 0 --whole >/dev/null
        # The slot of its tag begins in group 2.
        every_program_must_work_while_slots_move \
            "$(python3 -c 'import zlib; print(zlib.crc32(b"db0") % 1024)')"
        ;;
    adopted) every_program_must_survive_adoption "${programs[@]}" ;;
    advised) advice_must_make_every_program_work "${programs[@]}" ;;
    esac
}

# Tests these setups at the same time, as the programs mostly wait.
applications() {
    local name setup job running=() status=0
    for name in "${selected[@]}"; do
        compgen -G "$all/*/$name.*" >/dev/null || {
            echo "error: CODIS_CLIENTS_PROGRAMS names $name, but $all has no such program" >&2
            exit 2
        }
    done
    scripts/clients-install.sh "$packages"
    scripts/servers.sh install $recent_release
    PATH=$PATH:$packages/traefik/bin
    touch "$folder/results"
    for setup in "$@"; do
        test_setup &
        running+=($!)
    done
    for job in "${running[@]}"; do
        wait "$job" || status=1
    done
    report "$@"
    return $status
}

# Prints the counts of these setups, and fails if a program has failed.
report() {
    local setup result
    printf '\n%-12s%9s%9s%9s%9s\n' setup work refused fail moves
    for setup in "$@"; do
        printf '%-12s' "$setup"
        for result in works refused fails move; do
            printf '%9d' "$(grep -c "^$setup $result" "$folder/results")"
        done
        echo
    done
    ! grep ' fails ' "$folder/results" >&2
}

quick() {
    local packages=$folder/quick
    scripts/clients-install.sh "$packages" quick || missing
    every_program_must_work $all/python/{cache_django,queue_arq,queue_rq,rate_limits}.py \
        $all/node/{bee_queue,bullmq,express_session,ioredis_readme,keyv,redlock}.mjs
    report "$setup"
}

# A machine without access to packages can still run all other tests.
missing() {
    echo "NOT TESTED: applications, because their packages cannot be installed" >&2
    exit 0
}

setups=()
for part in "$@"; do
    [[ -z $address && $part =~ ^(python|node|rust|quick)$ ]] && start_cluster 2
    case $part,$given in
    python,*) python ;;
    node,*) node_libraries ;;
    rust,*) rust ;;
    quick,*) quick ;;
    applications,) setups+=(redis one-group two-groups pinned advised adopted) ;;
    applications,*) setups+=(server) ;;
    redis, | one-group, | two-groups, | pinned, | advised, | adopted,) setups+=("$part") ;;
    *)
        echo "usage: scripts/clients.sh [HOST:PORT [python|node|rust|applications|quick ...]]" >&2
        echo "       scripts/clients.sh ''" \
            "[redis|one-group|two-groups|pinned|advised|adopted ...]" >&2
        exit 2
        ;;
    esac
done
if [ ${#setups[@]} -gt 0 ]; then
    applications "${setups[@]}"
fi
