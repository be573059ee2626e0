"""Runs pytest as the service user, under the system call filters of the node's unit, and with CUBIC. Needs root.

Many tests have nodes in their own process, so all of pytest is confined. One thread remains root, to provide the disks.
"""

import argparse
import os
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support import sandbox
from tests.support.systemd_units import Unit


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--deny", action="append", default=[], help="a system call to remove from the unit's filter")
    options, pytest_arguments = parser.parse_known_args()
    directory = tempfile.TemporaryDirectory(prefix="sandbox-")
    sandbox.give_to_service_user(Path(directory.name))
    sandbox.enter_cubic_network()
    sandbox.enter_mount_namespace(Path(directory.name))
    for name in ("RAFTFS_TEST_MEMORY", "PYTEST_DEBUG_TEMPROOT", "USER", "LOGNAME"):  # these are root's
        os.environ.pop(name, None)
    os.environ["TMPDIR"] = tempfile.tempdir = directory.name
    sandbox.confine_thread(Unit("node"), options.deny)
    try:
        return pytest.main(["-p", "no:cacheprovider", *pytest_arguments])
    finally:
        sandbox.as_root(directory.cleanup)


if __name__ == "__main__":
    sys.exit(main())
