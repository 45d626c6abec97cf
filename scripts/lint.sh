#!/usr/bin/env bash
# `make lint`: the checks that every change must pass.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo fmt --all --check
built=${CARGO_TARGET_DIR:-target}
mkdir -p "$built"
# checks NAME FILE...: compiles and runs scripts/NAME.rs.
checks() {
    rustc --edition 2024 -D warnings --out-dir "$built" "scripts/$1.rs"
    "$built/$1" "${@:2}"
}
kinds=('*.md' '*.rs' '*.sh' .ci/run '*.proto' '*.lua' '*.py' '*.js' '*.mjs' '*.css')
mapfile -t sources < <(git ls-files "${kinds[@]}" | grep -v -e generated/ -e command/table.rs)
checks line-width "${sources[@]}"
mapfile -t files < <(git ls-files)
checks links "${files[@]}"

scripts/lint-languages.sh

cargo clippy --locked --workspace --all-targets -- -D warnings
if command -v shellcheck >/dev/null; then
    git ls-files -z -- '*.sh' .ci/run | xargs -0 shellcheck
else
    echo "shellcheck is not installed, so the scripts were not checked" >&2
fi
