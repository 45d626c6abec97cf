# shellcheck shell=bash
# Named steps that may run at the same time, for scripts/test.sh, which sources this file.

steps=$(mktemp -d)
: >"$steps/times"
# shellcheck disable=SC2046 # one word per job
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$steps"' EXIT

# timed NAME COMMAND...: runs a program, and records its time and whether it has failed.
timed() {
    local name=$1 start=$SECONDS result=ok TIMEFORMAT='%0U %0S' user system
    local cpu=$steps/cpu-$BASHPID
    # Background jobs of a shell ignore SIGINT, and their children would inherit that.
    { time env --default-signal=INT "${@:2}" 2>&1 || result=FAILED; } 2>"$cpu"
    read -r user system < <(tail -n 1 "$cpu")
    printf '%6d %6d %6d  %-6s  %s\n' "$start" $((SECONDS - start)) $((user + system)) \
        "$result" "$name" >>"$steps/times"
}

# gist FILE: the lines of a step's output that most likely say why it has failed.
gist() {
    { grep -m 3 -A 4 -E '^FAILED: |panicked at |^error' "$1" || tail -n 15 "$1"; } | cut -c 1-300
}

# step NAME COMMAND...: the same, but prints the output in one piece at the end.
step() {
    local output=$steps/output-$BASHPID
    echo "started: $1"
    printf '\n=== %s\n' "$1" >"$output"
    timed "$@" >>"$output" </dev/null
    grep -o 'NOT TESTED.*' "$output" >>"$steps/skipped" || true
    if cut -c 23- "$steps/times" | grep -qxF "FAILED  $1"; then
        { printf '\n=== why %s has failed\n' "$1" && gist "$output"; } >>"$steps/failures"
    fi
    flock "$steps/times" cat "$output"
}

# skip WHAT: records that something cannot be tested here.
skip() { echo "NOT TESTED: $*" >>"$steps/skipped"; }

has_failed() { grep -q '^[0-9 ]*FAILED' "$steps/times"; }

# Waits for all steps, prints their times, what was skipped and what has failed, and exits.
finish() {
    wait
    printf '\n%6s %6s %6s  %-6s  %s\n' start time CPU result "step (times in seconds)"
    sort -n "$steps/times"
    echo "total: $SECONDS s"
    [ ! -e "$steps/skipped" ] || sort -u "$steps/skipped"
    [ ! -e "$steps/failures" ] || cat "$steps/failures"
    if has_failed; then exit 1; fi
    exit 0
}
