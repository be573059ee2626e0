#!/usr/bin/env bash
# Run the smoke tests on conda-forge's newest Python. Like uv's, it is built for an old C library, so it lacks names that
# Debian's Python has. It also has a newer SQLite and OpenSSL, and gets the newest supported ansible-core. Needs
# micromamba. With --install, only install it.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
unset PYTHONDONTWRITEBYTECODE # as in the Makefile
python="${RAFTFS_VENV:-.venv}/clients/python/bin/python"

scripts/clients.sh --python
pip=("$python" -m pip install --quiet --quiet --disable-pip-version-check --root-user-action ignore)
packages=(--editable ".[django]" --group smoke --group deploy)
"${pip[@]}" uv
# uv is much faster, but does not know a package index that is configured only for pip.
"$python" -m uv pip install --quiet --python "$python" "${packages[@]}" || "${pip[@]}" "${packages[@]}"
[ "${1:-}" != --install ] || exit 0

"$python" --version
"$python" -m pytest --numprocesses 2 --dist loadfile "$@" \
    tests/system/smoke \
    tests/system/hosts/test_program_lifecycle.py::test_client_works_after_the_main_thread_and_at_exit \
    tests/repository/test_python_builds.py \
    tests/deploy/test_inventories.py::test_cluster_wide_playbook_rejects_the_limit_option \
    tests/common/disk/test_page_cache_reads.py \
    tests/server/state/test_format_stability.py::test_recorded_format_10_log_reproduces_its_hash_and_rows \
    tests/system/tls/test_outgoing.py::test_webhook_of_a_watch
