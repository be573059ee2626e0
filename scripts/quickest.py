"""Create an environment with the fastest Python on this machine, and print its directory. Used by ``make bench``.

If the Python that runs this script is the fastest, the environment is the usual .venv. Some Python builds are much
slower than the common ones, and would give misleading results.
"""

import glob
import os
import subprocess
import sys

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
NAMES = [f"python3.{minor}" for minor in range(11, 30)]
PLACES = [
    "/usr/bin",
    "/usr/local/bin",
    "/opt/homebrew/bin",
    "~/.pyenv/versions/*/bin",
    "~/.local/share/uv/python/*/bin",
]
SAME = 1.05  # two measurements of the same Python differ by less
# Only a Python that can create environments counts. A program on the PATH may be a wrapper for one elsewhere.
MEASURE = """
import ensurepip, os, runpy, sys, venv
print(os.path.realpath(sys.executable))
runpy.run_path(sys.argv[1], run_name="__main__")
"""


def main():
    own = os.path.realpath(sys.executable)
    found = dict(filter(None, map(measure, sorted({own, *pythons()}))))
    quickest = min(found, key=found.get, default=own)
    if found.get(own, 0.0) <= found.get(quickest, 0.0) * SAME:
        quickest = own
    folder = ".venv" if quickest == own else ".venv-bench"
    make = [quickest, os.path.join(ROOT, "scripts", "environment.py")]
    code = subprocess.call(make, env=dict(os.environ, RAFTFS_VENV=folder), stdout=sys.stderr)
    if code:
        sys.exit(code)
    print(folder)


def pythons():
    """Return the paths of the Python interpreters on the PATH and in the usual locations."""
    folders = os.environ.get("PATH", "").split(os.pathsep)
    for place in PLACES:
        folders += glob.glob(os.path.expanduser(place))
    paths = [os.path.join(folder, name) for folder in folders for name in NAMES]
    return {os.path.realpath(path) for path in paths if os.access(path, os.X_OK)}


def measure(python):
    """Return an interpreter's real path and its nanoseconds per loop iteration, or None if it is unusable."""
    command = [python, "-c", MEASURE, os.path.join(ROOT, "bench", "loop.py")]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    if done.returncode:
        return None
    path, turn_ns = done.stdout.decode().splitlines()
    return path, float(turn_ns)


if __name__ == "__main__":
    main()
