#!/usr/bin/env bash
# Tests client libraries and applications from their registries, see loadtest/clients/README.md:
#
#     clients.sh [HOST:PORT [python|node|rust|applications|quick|SETUP ...]]
#
# With an empty address, it starts its own servers. `applications` then means all setups: redis,
# one-group, two-groups and pinned. `make test-full` runs `quick`: a few applications that are
# quick to install and to run.
#
# CODIS_LOADTEST_BINARY names an existing build, next to the other programs. CODIS_CLIENTS_PACKAGES
# names a folder that keeps the packages of applications for the next run.
set -euo pipefail
cd "$(dirname "$0")/.."

given=${1:-}
[ $# -gt 0 ] && shift
[ $# -eq 0 ] && set -- python node rust applications
all=loadtest/clients/applications
# The servers for the programs in $all/recent.
recent_release=redis-8.8

scripts/install.sh redis-server=redis-server python3=python3 node=nodejs npm=npm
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

install_applications() {
    scripts/install.sh sidekiq=ruby-sidekiq php=php-cli \
        prometheus-redis-exporter=prometheus-redis-exporter
    php -r 'exit((int) !extension_loaded("redis"));' ||
        scripts/install.sh phpredis-is-missing=php-redis
    [ -d /usr/share/php/Illuminate/Foundation ] ||
        scripts/install.sh laravel-is-missing=php-laravel-framework
    [ -d /usr/share/php/Symfony/Component/Cache ] ||
        scripts/install.sh symfony-cache-is-missing=php-symfony-cache
    scripts/servers.sh install $recent_release
    [ -x "$packages/traefik/bin/traefik" ] ||
        micromamba create -q -y -p "$packages/traefik" -c conda-forge traefik=3.7.1 </dev/null
    PATH=$PATH:$packages/traefik/bin
    install_python python $all/python/requirements.txt
    install_python recent $all/recent/requirements.txt
    mkdir -p "$packages/node"
    cp $all/node/* "$packages/node"
    (cd "$packages/node" && npm install --silent --no-audit --no-fund)
}

# install_python ENVIRONMENT REQUIREMENTS
install_python() {
    python3 -m venv "$packages/$1" &&
        "$packages/$1/bin/pip" install --quiet --disable-pip-version-check -r "$2"
}

# Runs these test programs against `address`, and records the results. Every one must work. Only
# where keys may be on several servers, those in refused.txt need not.
every_program_must_work() {
    local file name command known result
    for file in "$@"; do
        name=$(basename "${file%.*}")
        case $file in
        */recent/*.py) command=("$packages/recent/bin/python" "$file") ;;
        *.py) command=("$packages/python/bin/python" "$file") ;;
        *.mjs) command=(node "$packages/node/$name.mjs") ;;
        *.php) command=(php "$file") ;;
        *.rb) command=(ruby "$file") ;;
        esac
        known=
        [[ $setup = two-groups || $setup = server ]] &&
            known=$(sed -n "s/^$name: //p" $all/refused.txt)
        [[ $setup = pinned ]] && known=$(sed -n "s/^$name: //p" $all/unpinned.txt)
        # In the background, so that a signal ends it at once.
        timeout 150 "${command[@]}" "$address" >"$folder/$setup.output" 2>&1 &
        if wait $!; then
            result=works
            echo "$setup: $name works${known:+, although it is listed as refused: $known}"
        elif [ -n "$known" ]; then
            result=refused
            echo "$setup: $name does not work: $known"
        else
            result=fails
            printf 'error: %s: %s fails:\n%s\n' "$setup" "$name" \
                "$(tail -n 20 "$folder/$setup.output")" >&2
        fi
        echo "$setup $result $name" >>"$folder/results"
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
        timeout 150 "$bins/codis-admin" slots migrate "${slots[@]}" --confirm --wait &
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
    programs=("$all"/{python/*.py,node/*.mjs,php/*.php,ruby/*.rb})
    test_programs
    end_jobs
    if [[ $setup = server && $(redis-cli -u "redis://$address" HTTL none FIELDS 1 f) != -2 ]]; then
        echo "NOT TESTED: $all/recent, because $address has no expiry of hash fields" >&2
        return
    fi
    programs=("$all"/recent/*.py)
    server=$(scripts/servers.sh path $recent_release)
    test_programs
}

# Starts the servers of `setup`, and tests `programs` with them.
test_programs() {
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
        "$bins/codis-admin" placement add --db 0 --tag one >/dev/null
        # The slot of this tag begins in group 2.
        every_program_must_work_while_slots_move \
            "$(python3 -c 'import zlib; print(zlib.crc32(b"one") % 1024)')"
        ;;
    esac
}

# Tests these setups at the same time, as the programs mostly wait.
applications() {
    local setup job running=() status=0
    install_applications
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
    local python_packages='^(arq|Django|limits|redis|rq)=='
    local node_packages=(
        bee-queue bullmq connect-redis express express-session ioredis keyv @keyv/redis
        redis redlock
    )
    grep -E "$python_packages" $all/python/requirements.txt >"$folder/quick.txt"
    install_python python "$folder/quick.txt" || missing
    # shellcheck disable=SC2016 # `${name}` is for Node.js.
    node -e 'const { dependencies } = require(process.argv[1]);
        console.log(process.argv.slice(2)
            .map((name) => `${name}@${dependencies[name]}`).join("\n"))' \
        "$PWD/$all/node/package.json" "${node_packages[@]}" >"$folder/quick.txt"
    mkdir "$packages/node"
    cp $all/node/*.mjs "$packages/node"
    (cd "$packages/node" &&
        xargs npm install --silent --no-audit --no-fund --no-save <"$folder/quick.txt") || missing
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
    applications,) setups+=(redis one-group two-groups pinned) ;;
    applications,*) setups+=(server) ;;
    redis, | one-group, | two-groups, | pinned,) setups+=("$part") ;;
    *)
        echo "usage: scripts/clients.sh [HOST:PORT [python|node|rust|applications|quick ...]]" >&2
        echo "       scripts/clients.sh '' [redis|one-group|two-groups|pinned ...]" >&2
        exit 2
        ;;
    esac
done
if [ ${#setups[@]} -gt 0 ]; then
    applications "${setups[@]}"
fi
