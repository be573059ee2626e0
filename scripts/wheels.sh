#!/usr/bin/env bash
# Put what hosts install into the directory $1: python.tar.gz (see runtime.sh), and the wheels of raftfs and of its
# dependencies for that Python. Other files stay, because a downgrade needs the earlier wheels.
set -euo pipefail
mkdir -p "$1"
wheels=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
scratch=$(mktemp --directory)
trap 'rm -rf "$scratch"' EXIT

scripts/runtime.sh "$scratch/python"
# Hosts identify the interpreter by the digest of this archive, so a second build must not restart a cluster.
tar --create --format=gnu --sort=name --mtime=2000-01-01T00:00Z --owner=0 --group=0 --numeric-owner \
    --directory "$scratch/python" . | gzip --no-name >"$scratch/python.tar.gz"

# This machine's glibc may be newer than the hosts'. So nothing is compiled here, and pip selects wheels that run with
# glibc 2.34 (PEP 600). PySyncObj has no wheel, but is pure Python.
"$scratch/python/bin/python3" -I -m venv "$scratch/pip"
packages=$(echo "$scratch"/pip/lib/python*/site-packages)
echo 'def manylinux_compatible(major, minor, arch): return (major, minor) <= (2, 34)' >"$packages/_manylinux.py"
"$scratch/pip/bin/python" -I -m pip wheel --quiet --disable-pip-version-check --only-binary :all: --no-binary pysyncobj \
    --constraint deploy/roles/raftfs/files/constraints.txt --wheel-dir "$wheels" .

mv "$scratch/python.tar.gz" "$wheels/python.tar.gz.new"
mv "$wheels/python.tar.gz.new" "$wheels/python.tar.gz"
