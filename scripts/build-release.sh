#!/usr/bin/env bash
# Builds the programs of a release or a commit, and prints their folder: build-release.sh 0.6
# They are kept with their sources in ${XDG_CACHE_HOME:-~/.cache}/codis/releases.
set -euo pipefail
cd "$(dirname "$0")/.."

release=$(scripts/release-commit.sh "${1:-}")
if ! commit=$(git rev-parse --quiet --verify "$release^{commit}"); then
    echo "error: this clone does not have the commit $release: run git fetch --unshallow" >&2
    exit 1
fi
source=$(realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}/codis/releases/$commit")
mkdir -p "$source"
# Another checkout may be building in the same folder.
exec 9>"$source.lock"
flock 9
if [ ! -e "$source/built" ]; then
    unset RUSTFLAGS "${!CARGO_PROFILE_@}"
    git archive "$commit" | tar -x -C "$source"
    CODIS_COMMIT=${commit:0:8} CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false env -C "$source" \
        cargo build --locked --target-dir target -p codis-proxy -p codis-meta --bins
    touch "$source/built"
    rm -rf "$source"/target/debug/{deps,build,.fingerprint}
fi
echo "$source/target/debug"
