#!/usr/bin/env bash
# `make behaviour RELEASE=0.4`: keeps the alerts and the start pages of a release, and records
# what its programs say in the situations of meta/tests/interfaces/behaviour.
#
# CODIS_BIN_DIR=FOLDER uses the programs in that folder instead of building the commit.
set -euo pipefail
cd "$(dirname "$0")/.."

release=${1:?give the number of a release: make behaviour RELEASE=0.4}
commit=$(scripts/release-commit.sh "$release")
bin=$(realpath "${CODIS_BIN_DIR:-$(scripts/build-release.sh "$commit")}")

mapfile -t pages < <(git ls-tree -r --name-only "$commit" docs/monitoring/alerts.yml docs/start)
[ ${#pages[@]} = 0 ] ||
    git archive "$commit" "${pages[@]}" | xz -9e >"meta/tests/interfaces/behaviour/manuals/$release.tar.xz"
CODIS_RECORD_RELEASE=$release CODIS_INTERFACES_OF=$bin T=behaviour:: exec scripts/test.sh full
