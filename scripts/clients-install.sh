#!/usr/bin/env bash
# Installs the packages of loadtest/clients/applications into a folder, for clients.sh:
#
#     clients-install.sh FOLDER [quick]
#
# Each requirements.txt gets a Python environment with the name of its folder. `quick` installs
# only the few packages of `clients.sh '' quick`.
set -euo pipefail
packages=$(realpath -m "$1")
cd "$(dirname "$0")/.."
all=loadtest/clients/applications

# install_python ENVIRONMENT REQUIREMENTS
install_python() {
    python3 -m venv "$packages/$1"
    "$packages/$1/bin/pip" install --quiet --disable-pip-version-check -r "$2"
}

everything() {
    local requirements
    scripts/install.sh sidekiq=ruby-sidekiq php=php-cli \
        prometheus-redis-exporter=prometheus-redis-exporter
    php -r 'exit((int) !extension_loaded("redis"));' ||
        scripts/install.sh phpredis-is-missing=php-redis
    [ -d /usr/share/php/Illuminate/Foundation ] ||
        scripts/install.sh laravel-is-missing=php-laravel-framework
    [ -d /usr/share/php/Symfony/Component/Cache ] ||
        scripts/install.sh symfony-cache-is-missing=php-symfony-cache
    [ -x "$packages/traefik/bin/traefik" ] ||
        micromamba create -q -y -p "$packages/traefik" -c conda-forge traefik=3.7.1 </dev/null
    for requirements in "$all"/*/requirements.txt; do
        install_python "$(basename "$(dirname "$requirements")")" "$requirements"
    done
    cp $all/node/* "$packages/node"
    (cd "$packages/node" && npm install --silent --no-audit --no-fund)
}

quick() {
    local python_packages='^(arq|Django|limits|redis|rq)=='
    local node_packages=(
        bee-queue bullmq connect-redis express express-session ioredis keyv @keyv/redis
        redis redlock
    )
    grep -E "$python_packages" $all/python/requirements.txt >"$packages/quick.txt"
    install_python python "$packages/quick.txt"
    # shellcheck disable=SC2016 # `${name}` is for Node.js.
    node -e 'const { dependencies } = require(process.argv[1]);
        console.log(process.argv.slice(2)
            .map((name) => `${name}@${dependencies[name]}`).join("\n"))' \
        "$PWD/$all/node/package.json" "${node_packages[@]}" >"$packages/quick.txt"
    cp $all/node/*.mjs "$packages/node"
    (cd "$packages/node" &&
        xargs npm install --silent --no-audit --no-fund --no-save <"$packages/quick.txt")
}

mkdir -p "$packages/node"
if [ "${2:-}" = quick ]; then
    quick
else
    everything
fi
