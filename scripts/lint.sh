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
# Also the files that are not yet added to git: they are part of the next commit.
listed() { git ls-files --cached --others --exclude-standard "$@"; }
kinds=('*.md' '*.rs' '*.sh' .ci/run '*.proto' '*.lua' '*.py' '*.js' '*.mjs' '*.css')
mapfile -t sources < <(listed "${kinds[@]}" | grep -v -e generated/ -e command/table.rs)
checks line-width "${sources[@]}"
mapfile -t files < <(listed)
checks links "${files[@]}"

scripts/lint-languages.sh
python3 loadtest/mutations/run.py --check

barred='^(axum|hyper|raft|tonic) '
if cargo tree --locked -p codis-dataplane -e normal --prefix none | grep -E "$barred"; then
    echo "error: codis-dataplane must not depend on the crates above; see its Cargo.toml" >&2
    exit 1
fi

for manifest in $(listed '*/Cargo.toml'); do
    crate=${manifest%/*} name=$(sed -n '0,/^name = "\(.*\)"$/s//\1/p' "$manifest")
    grep -rqsE 'debug_assert(_eq|_ne)?!' "$crate"/{src,tests,admin} || continue
    profile=$(sed -n "/^\[profile.test.package.$name]/,/^\$/p" Cargo.toml)
    if [[ $profile != *'debug-assertions = true'* ]]; then
        echo "error: tests skip the debug_assert! of $name: see profile.test in Cargo.toml" >&2
        exit 1
    fi
done

CARGO_PROFILE_DEV_INCREMENTAL=$(scripts/incremental.sh) \
    cargo clippy --locked --workspace --all-targets -- -D warnings
if command -v shellcheck >/dev/null; then
    listed -z -- '*.sh' .ci/run | xargs -0 shellcheck
else
    echo "shellcheck is not installed, so the scripts were not checked" >&2
fi
