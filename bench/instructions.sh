#!/usr/bin/env bash
# The engine's instructions per request, counted with callgrind and compared with
# bench/instructions.txt. Fails if a load needs more than 5 % above its own record. With --write,
# updates the file. With --tested, the data plane is built as for simulations, with all
# assertions, which `make test-full` has done already; these counts are kept beside the others.
#
# It also fails if more than one request in 100 has an atomic write. Without one, a shard cannot
# write to memory that it shares with another.
#
# The count is the difference between two runs with a different number of turns, so that startup and
# shutdown cancel out. It is exact for one compiler and one kind of processor.
set -euo pipefail
cd "$(dirname "$0")/.."

file=bench/instructions.txt
target=${CARGO_TARGET_DIR:-target}
few=50
many=150

command -v valgrind >/dev/null || {
    echo "error: valgrind is not installed; apt-get install valgrind" >&2
    exit 1
}
# By default the data plane is built as in a release, its dependencies as for the tests, which
# avoids another build. A package, with link-time optimisation, needs 2 % fewer instructions.
own=profile.test.package.codis-dataplane
build=release
options=(--config "$own.opt-level=3" --config "$own.debug-assertions=false"
    --config "$own.overflow-checks=false")
write=
for option in "$@"; do
    case $option in
    --tested)
        build=tested
        options=(--config "$own.opt-level=2")
        ;;
    --write) write=yes ;;
    *)
        echo "error: unknown option $option; the options are --tested and --write" >&2
        exit 1
        ;;
    esac
done
# Incremental compilation inlines less. The variable would override the option.
unset CARGO_INCREMENTAL
options+=(--config "$own.incremental=false" --config "$own.codegen-units=1")
cargo build --locked --quiet --workspace --profile test --example engine_load "${options[@]}"

# The number of instructions for a load with this many turns, and of the atomic ones among them.
count() {
    valgrind --tool=callgrind --collect-bus=yes --callgrind-out-file=/dev/null \
        "$target/debug/examples/engine_load" "$1" "$2" 2>&1 |
        sed -n 's/^==.*Collected : *//p'
}

failed=0
report="# The engine's instructions per request, counted by bench/instructions.sh.
# $(rustc --version); $(valgrind --version).
$(grep -v "^#\|^$build " "$file" 2>/dev/null || true)"
for load in get set mget placed limited restricted; do
    requests=$(((many - few) * 16 * 16))
    read -r all atomic < <(count $load $many)
    read -r all_before atomic_before < <(count $load $few)
    now=$(((all - all_before) / requests)) atomic=$((atomic - atomic_before))
    echo "$load: $atomic atomic instructions in $requests requests"
    if [ $((atomic * 100)) -gt $requests ]; then
        echo "error: $load writes to memory that shards may share" >&2
        failed=1
    fi
    report+=$'\n'"$build $load $now"
    known=$(sed -n "s/^$build $load //p" "$file" 2>/dev/null || true)
    echo "$load: $now instructions per request (file: ${known:-none})"
    if [ -z "$write" ] && { [ -z "$known" ] || [ $((now * 100)) -gt $((known * 105)) ]; }; then
        echo "error: $load needs over 5 % more than in $file; if that is intended," \
            "run bench/instructions.sh ${*:+$* }--write" >&2
        failed=1
    fi
done
if [ -n "$write" ]; then
    echo "$report" >"$file"
    echo "wrote $file"
fi
exit $failed
