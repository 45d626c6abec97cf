#!/usr/bin/env bash
# Builds the programs of a release or a commit, and prints their folder: build-release.sh 0.4
set -euo pipefail
cd "$(dirname "$0")/.."

release=$(scripts/release-commit.sh "${1:-}")
if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
    echo "error: this clone does not have the commit $release: run git fetch --unshallow" >&2
    exit 1
fi
source=${CARGO_TARGET_DIR:-target}/releases/$release
mkdir -p "$source"
git archive "$release" | tar -x -C "$source"
cd "$source"
CODIS_COMMIT=$release cargo build --locked --target-dir target -p codis-proxy -p codis-meta --bins
echo "$PWD/target/debug"
