#!/usr/bin/env bash
# The tests of `make test-deep`, which take too long for every change (tests/README.md). Needs root.
#
#   scripts/deep.sh                        the parts that have not passed for the present source
#   scripts/deep.sh --list                 what has passed, and what remains
#   scripts/deep.sh power machines         only these, in any case; tests/deep/parts.py has all parts
#   scripts/deep.sh tests/interfaces/s3    only what the searches run in this directory
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec .venv/bin/python -m tests.deep "$@"
