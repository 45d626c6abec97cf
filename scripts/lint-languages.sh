#!/usr/bin/env bash
# Checks the JavaScript and Python files of the repository in the current folder: all of them with
# ESLint and Ruff, and those that are not tests also with tsc and mypy.
#
# The files in languages/unchecked.txt are older than these checks. Do not add to that list.
set -euo pipefail

scripts=$(realpath "$(dirname "$0")")
settings=$scripts/languages
tools=$(realpath -m "${CARGO_TARGET_DIR:-$scripts/../target}/languages")
mkdir -p "$tools"

checked() {
    git ls-files --cached --others --exclude-standard "$@" |
        grep -vxFf "$settings/unchecked.txt" || true
}
sources() { checked "$@" | grep -vE '(^|/)tests/|^loadtest/clients/|^scripts/languages/' || true; }

javascript() {
    local files output
    mapfile -t files < <(checked '*.js' '*.mjs' '*.cjs')
    [ ${#files[@]} -gt 0 ] || return 0
    "$scripts/need-node.sh"
    cp "$settings"/{package.json,eslint.config.mjs} "$tools"
    if ! cmp -s "$tools/package.json" "$tools/package.installed"; then
        npm install --prefix "$tools" --include=dev --no-package-lock --ignore-scripts --no-audit \
            --no-fund --loglevel=error
        cp "$tools/package.json" "$tools/package.installed"
    fi
    "$tools/node_modules/.bin/eslint" -c "$tools/eslint.config.mjs" --max-warnings 0 "${files[@]}"

    mapfile -t files < <(sources '*.js' '*.mjs' '*.cjs')
    [ ${#files[@]} -gt 0 ] || return 0
    output=$("$tools/node_modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --skipLibCheck \
        --target es2022 --module preserve --typeRoots "$tools/node_modules/@types" \
        --pretty false "${files[@]}") && return
    # tsc also reports on the unchecked files that these import. Indented lines continue an error.
    awk -F '(' 'NR == FNR { unchecked[$0]; next }
        !/^ / { is_shown = !($1 in unchecked) }
        is_shown { print; failed = 1 }
        END { exit failed }' "$settings/unchecked.txt" - <<<"$output"
}

python() {
    local files
    mapfile -t files < <(checked '*.py')
    [ ${#files[@]} -gt 0 ] || return 0
    if ! cmp -s "$settings/requirements.txt" "$tools/requirements.installed"; then
        "$scripts/install.sh" python3=python3
        python3 -c 'import venv, ensurepip' 2>/dev/null ||
            "$scripts/install.sh" python3-venv-is-missing=python3-venv
        python3 -m venv "$tools/venv"
        "$tools/venv/bin/pip" install --quiet --disable-pip-version-check \
            -r "$settings/requirements.txt"
        cp "$settings/requirements.txt" "$tools/requirements.installed"
    fi
    "$tools/venv/bin/ruff" check --quiet --no-cache --config "$settings/ruff.toml" "${files[@]}"

    mapfile -t files < <(sources '*.py')
    [ ${#files[@]} -gt 0 ] || return 0
    MYPYPATH=scripts/runner "$tools/venv/bin/mypy" --strict --follow-imports=silent \
        --explicit-package-bases --no-error-summary --cache-dir "$tools/mypy" "${files[@]}"
}

# Tests and the lint may run at the same time, and install into the same folder.
exec {lock}>"$tools/lock"
flock "$lock"
javascript
python
