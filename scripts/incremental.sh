#!/usr/bin/env bash
# Prints whether to compile incrementally: true or false. That makes a first build slower, so it
# begins with the first edit of a Rust file, and then stays on.
# CARGO_INCREMENTAL=0 or 1 overrides this.
set -euo pipefail
cd "$(dirname "$0")/.."

caches=$(ls "${CARGO_TARGET_DIR:-target}/debug/incremental" 2>/dev/null || true)
edits=$(git status --porcelain -- '*.rs' 2>/dev/null || true)
case ${CARGO_INCREMENTAL:-$caches$edits} in
0 | '') echo false ;;
*) echo true ;;
esac
