#!/usr/bin/env bash
# Run tox's tests with a version of Python, for example `scripts/other_python.sh 3.12`. If this machine lacks it, 3.14
# comes from a newer release of Debian, and the others from conda-forge.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
version=$1
run=(run --skip-missing-interpreters false -e "py${version/./}")

if "python$version" -c "" 2>/dev/null; then
    exec .venv/bin/tox "${run[@]}"
elif [ "$version" = 3.14 ]; then
    exec scripts/in_debian.sh forky tox "${run[@]}" --workdir .tox/forky
fi
scripts/clients.sh --python "$version"
exec .venv/bin/tox "${run[@]}" --discover "$PWD/.venv/clients/python$version/bin/python"
