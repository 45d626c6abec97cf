#!/usr/bin/env bash
# Tests the web page in a real browser, against real clusters: see meta/member/tests/page/test.mjs.
#
# CODIS_LOADTEST_BINARY names codis-loadtest, next to the other programs. CODIS_CHROMIUM names the
# browser, if it is not chromium on the PATH. CODIS_PAGE_PICTURES=docs/images takes the screenshots
# for docs/operating/web-page.md instead. CODIS_PAGE_ALL presses every button, as in `make soak`.
# CODIS_PAGE_BENCH measures the first view: see meta/member/tests/page/first-view.mjs.
# `test-page.sh zookeeper` runs zookeeper.mjs of that folder instead.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${CODIS_PAGE_BENCH:-}" ] || : "${CODIS_LOADTEST_BINARY:?names codis-loadtest}"
# A machine without access to packages can still run all other tests.
missing() {
    echo "NOT TESTED: the web page, because $1 cannot be installed" >&2
    exit 0
}
scripts/install.sh redis-server=redis-server
if ! hint=$(scripts/need-node.sh 2>&1); then
    echo "NOT TESTED: the web page, because ${hint#error: }" >&2
    exit 0
fi
if [ -z "${CODIS_CHROMIUM:-}" ]; then
    scripts/install.sh chromium=chromium || missing Chromium
    CODIS_CHROMIUM=$(command -v chromium)
fi
if [ "${1:-}" = zookeeper ]; then
    scripts/install.sh /usr/share/zookeeper/bin/zkServer.sh=zookeeper || missing ZooKeeper
fi
# The button for Chinese is in the screenshots.
if [ -n "${CODIS_PAGE_PICTURES:-}" ] && ! fc-list :lang=zh | grep -q .; then
    scripts/install.sh font-is-missing=fonts-wqy-microhei
fi
export CODIS_CHROMIUM

# The browser driver, and an accessibility checker. Neither is part of a program.
packages=(playwright-core@1.66.1 axe-core@4.14.2)
folder=${CARGO_TARGET_DIR:-target}/page-test
mkdir -p "$folder"
folder=$(cd "$folder" && pwd)
if [ "$(cat "$folder/installed" 2>/dev/null)" != "${packages[*]}" ]; then
    npm install --prefix "$folder" --no-save --no-package-lock --ignore-scripts \
        --no-audit --no-fund --silent \
        "${packages[@]}" || missing "${packages[0]}"
    echo "${packages[*]}" >"$folder/installed"
fi

# The screenshots need a product that has been running for a while.
seconds=${CODIS_PAGE_PICTURES:+240}
seconds=${seconds:-${CODIS_PAGE_ALL:+600}}
[ -z "${CODIS_PAGE_PICTURES:-}" ] || mkdir -p "$CODIS_PAGE_PICTURES"
script=${CODIS_PAGE_BENCH:+first-view}
CODIS_PAGE_MODULES=$folder/node_modules timeout --kill-after=5 "${seconds:-420}" \
    node "meta/member/tests/page/${script:-${1:-test}}.mjs"
