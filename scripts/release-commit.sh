#!/usr/bin/env bash
# Prints the commit of a release, from the table in CHANGELOG.md: release-commit.sh 0.6
# A commit is printed as it is.
set -euo pipefail
cd "$(dirname "$0")/.."

release=${1:?give the number of a release, such as 0.6}
[[ $release == *.* ]] || exec echo "$release"
commit=$(awk -F '[|` ]+' -v wanted="$release" '/^\|/ && $2 == wanted "" { print $3 }' CHANGELOG.md)
if [ -z "$commit" ]; then
    echo "error: the table in CHANGELOG.md has no release $release: add it with its commit" >&2
    exit 1
fi
echo "$commit"
