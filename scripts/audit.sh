#!/usr/bin/env bash
# Checks the dependencies against the RustSec advisories. Arguments go to cargo-deny, such as
# --offline. .config/deny.toml has the reason for each advisory that stays.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! command -v cargo-deny >/dev/null; then
    if ! folder=$(scripts/conda.sh deny cargo-deny); then
        echo "error: cargo-deny is missing: run cargo install --locked cargo-deny" >&2
        exit 1
    fi
    PATH=$folder:$PATH
fi
exec cargo-deny --locked --workspace "$@" check --config .config/deny.toml advisories
