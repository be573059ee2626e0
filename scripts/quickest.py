"""Create an environment with the fastest Python on this machine, and print its directory. Used by ``make bench``.

If the Python that runs this script is the fastest, the environment is the usual .venv. Some Python builds are much
slower than the common ones, and would give misleading results.
"""

import glob
import os
import subprocess
import sys

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
EXECUTABLE_NAMES = [f"python3.{minor}" for minor in range(11, 30)]
SEARCH_DIRECTORIES = [
    "/usr/bin",
    "/usr/local/bin",
    "/opt/homebrew/bin",
    "~/.pyenv/versions/*/bin",
    "~/.local/share/uv/python/*/bin",
]
NOISE_FACTOR = 1.05  # two measurements of the same Python differ by less
# Only a Python that can create environments counts. A program on the PATH may be a wrapper for one elsewhere.
MEASURE_SCRIPT = """
import ensurepip, os, runpy, sys, venv
print(os.path.realpath(sys.executable))
runpy.run_path(sys.argv[1], run_name="__main__")
"""


def main():
    own = os.path.realpath(sys.executable)
    found = dict(filter(None, map(measure_python, sorted({own, *find_pythons()}))))
    quickest = min(found, key=found.get, default=own)
    if found.get(own, 0.0) <= found.get(quickest, 0.0) * NOISE_FACTOR:
        quickest = own
    directory = ".venv" if quickest == own else ".venv-bench"
    make = [quickest, os.path.join(ROOT, "scripts", "environment.py")]
    code = subprocess.call(make, env=dict(os.environ, RAFTFS_VENV=directory), stdout=sys.stderr)
    if code:
        sys.exit(code)
    print(directory)


def find_pythons():
    """Return the paths of the Python interpreters on the PATH and in the usual locations."""
    directories = os.environ.get("PATH", "").split(os.pathsep)
    for pattern in SEARCH_DIRECTORIES:
        directories += glob.glob(os.path.expanduser(pattern))
    paths = [os.path.join(folder, name) for folder in directories for name in EXECUTABLE_NAMES]
    return {os.path.realpath(path) for path in paths if os.access(path, os.X_OK)}


def measure_python(python):
    """Return an interpreter's real path and its nanoseconds per loop iteration, or None if it is unusable."""
    command = [python, "-c", MEASURE_SCRIPT, os.path.join(ROOT, "bench", "loop.py")]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    if done.returncode:
        return None
    path, iteration_ns = done.stdout.decode().splitlines()
    return path, float(iteration_ns)


if __name__ == "__main__":
    main()
