# shellcheck shell=sh
# What the scripts ask servers.

# The variable has the password with which the pod started. Kubernetes keeps the file up to date.
REDISCLI_AUTH=$(cat /etc/codis-auth/auth 2>/dev/null) || true
export REDISCLI_AUTH

time_limit="timeout 3"

# ask HOST COMMAND...
ask() {
    # shellcheck disable=SC2086 # several options
    $time_limit "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} -h "$@" 2>&1 | tr -d '\r'
}

# Prints the title, in which the server and the leader talk: docs/operating/machines.md.
title() { ask 127.0.0.1 config get proc-title-template | sed -n '/^proc-title-template$/ { n; p; }'; }

# Prints a word with the id of this run of the server.
of_run() { echo "$1=$(ask 127.0.0.1 info server | sed -n 's/^run_id://p')"; }

is_answered() { title | tr ' ' '\n' | grep -qx -- "$(of_run "$1")"; }

add_word() {
    old=$(title)
    case " $old " in "  " | *" $1 "*) return ;; esac
    ask 127.0.0.1 config set proc-title-template "$old $1" >/dev/null
}

# Whether the name server says that there is no such pod. If it does not answer, there may be one.
is_gone() {
    domain=$(sed -n 's/^search \([^ ]*\).*/\1/p' /etc/resolv.conf)
    ask "$1.$domain." ping | grep -qE 'not known|does not resolve'
}
