#!/usr/bin/env bash
# `make package`: a Debian package of a release build, in target/package.
#
# CODIS_BIN_DIR=FOLDER uses the programs in that folder instead of building them.
# CODIS_PACKAGE_VERSION=VERSION sets the version of packages between two releases. DEBFULLNAME and
# DEBEMAIL name the maintainer, as for Debian's own tools.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/need-rust.sh
scripts/install.sh dh=debhelper help2man=help2man jq=jq

programs=(codis-proxy codis-meta codis-fe codis-admin codis-loadtest)
bin=${CODIS_BIN_DIR:-}
if [ -z "$bin" ]; then
    CARGO_PROFILE_RELEASE_LTO=fat cargo build --release --locked "${programs[@]/#/--bin=}"
    bin=${CARGO_TARGET_DIR:-target}/release
fi
bin=$(realpath "$bin")
export PATH="$bin:$PATH"

version=${CODIS_PACKAGE_VERSION:-$(codis-proxy --version | cut -d' ' -f2)}
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/package")
stage=$out/codis-$version
rm -rf "$stage"
mkdir -p "$stage"/{bin,etc,units,man,doc,asked} "$stage"/completions/{bash,zsh,fish}

fail() {
    echo "error: $*" >&2
    exit 1
}

# config PROGRAM FILE OLD NEW...: the program's default configuration, with some lines replaced.
config() {
    local program=$1 file=$2 text
    shift 2
    text=$("$program" --default-config)
    while [ $# -gt 0 ]; do
        [[ $text == *$'\n'"$1"$'\n'* ]] || fail "$program --default-config has no line '$1'"
        text=${text/"$1"/"$2"}
        shift 2
    done
    printf '%s\n' "$text" >"$stage/etc/$file"
}

# page SECTION COMMAND...: a man page from the command's --help, and one for each of its
# subcommands.
page() {
    local section=$1 name help about below
    shift
    name=$(IFS=- && echo "$*")
    help=$("$@" --help)
    about=$(head -n 1 <<<"$help")
    # The script that help2man calls. help2man formats lines with a `$` as commands, and only knows
    # the heading Examples.
    {
        # shellcheck disable=SC2016 # the script's own $1
        printf '#!/bin/sh\n[ "$1" = --version ] && exec echo %s %s\ncat <<"END"\n' \
            "$name" "$version"
        sed -E 's/^Examples?:$/Examples:/; /^Examples:$/,/^(\S|$)/ s/^  (\S)/  $ \1/' <<<"$help"
        echo END
    } >"$stage/asked/$name"
    chmod +x "$stage/asked/$name"
    help2man --no-info --section "$section" --name "$about" \
        --include packaging/debian/see-also.h2m \
        --output "$stage/man/$name.$section" "$stage/asked/$name"
    below=$(sed -nE '/^Commands:$/,/^$/ s/^  ([a-z-]+) .*/\1/p' <<<"$help")
    for command in $below; do
        [ "$command" = help ] || page "$section" "$@" "$command"
    done
}

# The licence texts that the crates in the programs require: each text once, below the names of its
# crates.
licences() {
    local crates=$stage/crates name path licence text sum without=
    cargo metadata --locked --format-version 1 |
        jq -r '.packages[] | select(.source) | "\(.name) v\(.version)\t\(.manifest_path)\t\(.license)"' |
        sort >"$crates.paths"
    cargo tree --locked -e normal -p codis-proxy -p codis-meta -p codis-loadtest \
        --prefix none -f '{p}' |
        sed -nE 's/^(\S+ v\S+).*/\1/p' | sort -u >"$crates"
    mkdir "$stage/texts"
    while IFS=$'\t' read -r name path licence; do
        sum=
        for text in "$(dirname "$path")"/{LICEN[CS]E,COPYING,NOTICE,UNLICENSE,license}*; do
            [ -f "$text" ] || continue
            sum=$(md5sum <"$text" | cut -d' ' -f1)
            [ -e "$stage/texts/$sum" ] || cp "$text" "$stage/texts/$sum"
            echo "$name" >>"$stage/texts/$sum.names"
        done
        [ -n "$sum" ] || without+="$name ($licence)"$'\n'
    done < <(join -t $'\t' "$crates" "$crates.paths")
    for text in "$stage"/texts/*.names; do
        printf '%s\n\n' "$(sort -u "$text" | paste -sd, | sed 's/,/, /g' | fold -sw 110)"
        cat "${text%.names}"
        printf '\n%s\n\n' "$(printf '=%.0s' {1..110})"
    done
    printf 'Published without a licence text:\n%s' "$without"
}

for program in "${programs[@]}"; do cp "$bin/$program" "$stage/bin/"; done
ln -s codis-meta "$stage/bin/codis-dashboard"
PATH=$stage/bin:$PATH

# The proxy looks for a member on its own machine, so that both work there without further
# configuration.
config codis-meta meta.toml 'data_dir = "codis-meta-data"' 'data_dir = "/var/lib/codis/meta"'
config codis-proxy proxy.toml \
    'data_dir = "codis-proxy-data"' 'data_dir = "/var/lib/codis/proxy"' \
    'data_dir = "codis-meta-data"' 'data_dir = "/var/lib/codis/proxy/meta"' \
    'meta_addr = []' 'meta_addr = ["127.0.0.1:18080"]'

# The units of docs/systemd, without the steps that the package has already done.
for unit in docs/systemd/*.service; do
    sed -e '/^#$/,/^#   chown /d' -e 's|/usr/local/bin/|/usr/bin/|' "$unit" \
        >"$stage/units/$(basename "$unit")"
done

codis-admin completion bash >"$stage/completions/bash/codis-admin"
codis-admin completion zsh >"$stage/completions/zsh/_codis-admin"
codis-admin completion fish >"$stage/completions/fish/codis-admin.fish"

page 8 codis-proxy
page 8 codis-meta
page 8 codis-dashboard
page 8 codis-fe
page 1 codis-admin
page 1 codis-loadtest

cp -r docs/. "$stage/doc/"
licences >"$stage/doc/third-party-licences.txt"

cp -r packaging/debian "$stage/"
cp LICENSE "$stage/debian/copyright"
maker="${DEBFULLNAME:-The Codis authors} <${DEBEMAIL:-codis@localhost}>"
sed -i "s/@MAINTAINER@/$maker/" "$stage/debian/control"
date=$(date -R -d "@${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}")
printf 'codis (%s) unstable; urgency=medium\n\n  * Version %s.\n\n -- %s  %s\n' \
    "$version" "$version" "$maker" "$date" >"$stage/debian/changelog"

# The programs are built already, so build-essential is not needed.
(cd "$stage" && DEB_BUILD_OPTIONS=noautodbgsym \
    dpkg-buildpackage --no-check-builddeps --build=binary --no-sign)
rm -rf "$stage"
echo "made $out/codis_${version}_$(dpkg --print-architecture).deb"
