#!/usr/bin/env bash
# Prints the path of cargo-nextest. If the machine has none that is new enough, this builds one in
# ${XDG_CACHE_HOME:-~/.cache}/codis/nextest.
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
# It mostly waits for tests, so optimising it would take longer than it saves.
CARGO_PROFILE_DEV_DEBUG=false cargo install --locked --debug --root "$folder" \
    --no-default-features --features default-no-update "cargo-nextest@$needed" >&2
echo "$folder/bin/cargo-nextest"
