#!/usr/bin/env bash
# The releases of Redis and Valkey that tests run on, and SeaweedFS as a store for backups.
#
#   servers.sh install [NAME...]   installs these releases from conda-forge; all by default
#   servers.sh path NAME           prints the program, or fails if it is not installed
#   servers.sh names               prints the names of the releases of Redis and Valkey
#
# They are kept in CODIS_SERVERS_DIR, by default ${XDG_CACHE_HOME:-~/.cache}/codis/servers.
set -euo pipefail

releases=(redis-6.2 redis-7.0 redis-8.8 valkey-9.1)
names=("${releases[@]}" seaweedfs)
folder=$(realpath -m "${CODIS_SERVERS_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/codis/servers}")

fail() {
    echo "error: $*" >&2
    exit 1
}

check_name() {
    local name
    for name in "${names[@]}"; do
        [ "$1" != "$name" ] || return 0
    done
    fail "unknown release '$1'; the releases are ${names[*]}"
}

program() {
    if [ "$1" = seaweedfs ]; then
        echo "$folder/$1/bin/weed"
    else
        echo "$folder/$1/bin/${1%-*}-server"
    fi
}

package() { if [ "$1" = seaweedfs ]; then echo "$1"; else echo "${1%-*}-server=${1#*-}"; fi; }

# An interrupted installation can leave a program without its libraries, so the program must run.
is_installed() {
    if [ "$1" = seaweedfs ]; then
        "$(program "$1")" version >/dev/null 2>&1
    else
        [[ $("$(program "$1")" --version 2>/dev/null) == *" v=${1#*-}."* ]]
    fi
}

install() {
    is_installed "$1" && return
    command -v micromamba >/dev/null ||
        fail "cannot install $1: micromamba is missing; install micromamba and try again"
    mkdir -p "$folder"
    (
        # Another checkout may be installing into the same folder.
        flock 9
        is_installed "$1" && exit
        echo "installing $1 in $folder/$1" >&2
        rm -rf "${folder:?}/$1"
        micromamba create -q -y -p "$folder/$1" -c conda-forge "$(package "$1")" >&2 \
            </dev/null || fail "cannot install $1 from conda-forge: see micromamba's message above"
        is_installed "$1" || fail "$(program "$1") was installed, but does not run as $1"
    ) 9>"$folder/lock"
}

case ${1:-}:$# in
install:*)
    shift
    [ $# -gt 0 ] || set -- "${names[@]}"
    for wanted in "$@"; do check_name "$wanted"; done
    for wanted in "$@"; do install "$wanted"; done
    ;;
path:2)
    check_name "$2"
    is_installed "$2" || fail "$2 is not installed; run scripts/servers.sh install $2"
    program "$2"
    ;;
names:1) printf '%s\n' "${releases[@]}" ;;
*) fail "usage: scripts/servers.sh install [NAME...] | path NAME | names" ;;
esac
