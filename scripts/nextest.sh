#!/usr/bin/env bash
# Prints the path of cargo-nextest. If the machine has none that is new enough, this installs one
# in ${XDG_CACHE_HOME:-~/.cache}/codis/nextest: from conda-forge, or else from its source.
set -euo pipefail
cd "$(dirname "$0")/.."

needed=$(sed -n 's/^nextest-version = "\(.*\)"$/\1/p' .config/nextest.toml)
folder=${XDG_CACHE_HOME:-$HOME/.cache}/codis/nextest
for program in cargo-nextest "$folder/bin/cargo-nextest"; do
    found=$("$program" --version 2>/dev/null | awk 'NR == 1 { print $2 }') || continue
    if printf '%s\n' "$needed" "$found" | sort --check=quiet --version-sort; then
        command -v "$program"
        exit
    fi
done
echo "installing cargo-nextest $needed in $folder" >&2
if ! scripts/conda.sh nextest "cargo-nextest>=$needed" >/dev/null 2>&1; then
    echo "micromamba is missing or cannot install it, so it is built from its source" >&2
    # It mostly waits for tests, so optimising it would take longer than it saves.
    CARGO_PROFILE_DEV_DEBUG=false cargo install --locked --debug --force --root "$folder" \
        --no-default-features --features default-no-update "cargo-nextest@$needed" >&2
fi
echo "$folder/bin/cargo-nextest"
