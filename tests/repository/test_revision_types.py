"""With the project's configuration, mypy tells a file's revision from a point in time.

``tests/docs/test_example_types.py`` shows that other programs can still use both as plain integers.
"""

import re
import subprocess
import sys

import pytest

from tests.support.repository import ROOT

PROGRAM = """\
from raftfs.client.api.compose import Slice
from raftfs.client.api.files import FileOperationsMixin
from raftfs.models import Version

async def run(fs: FileOperationsMixin, version: Version) -> None:
    await fs.read("/a", revision=version.at)
    await fs.read("/a", revision=version.revision)  # wrong
    await fs.read("/a", revision=int(version.revision))  # wrong
    await fs.write("/a", b"", if_match=version.revision)
    await fs.write("/a", b"", if_match=await fs.revision())  # wrong
    Slice("/a", revision=version.at, version=version.revision)
    Slice("/a", revision=version.revision)  # wrong
    Slice("/a", version=version.at)  # wrong
"""


@pytest.mark.cluster  # takes a few seconds without the cache that `make test` leaves behind
def test_mypy_rejects_one_kind_of_revision_as_the_other() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "-c", PROGRAM], cwd=ROOT, capture_output=True, text=True, check=False
    )
    rejected = [int(number) for number in re.findall(r"^<string>:(\d+): error: .*\[arg-type\]$", done.stdout, re.M)]
    wrong = [number for number, line in enumerate(PROGRAM.splitlines(), 1) if line.endswith("# wrong")]
    assert rejected == wrong, done.stdout + done.stderr
