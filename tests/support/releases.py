"""The files of older releases, from the repository's history."""

import re
import subprocess
from pathlib import Path

import pytest

import raftfs
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.support.next_release import Release
from tests.support.repository import ROOT

RELEASES = {
    1: "a2d680543e5af8de965ee0ca49ddf0979a1dcec1",
    2: "13cfb6822e866f16e4fdac79c44bc8018c1b3cbe",
    3: "2a198ea695885f1d39478e0cccd27ca224adb22b",
    4: "5e4957e3406281f49005d45f9c5a28b36c7179a9",
    5: "85db05826de55bce4b4c1aef90e0fdc3a775d0e6",
    6: "433096a1cafc53173423fea696c1de121bdf2ae7",
    7: "1eb2e182fe5da3667e4ebb97e8f488a08793e4cd",
    8: "d351b4c42633bf9b10a37c3d9f6fa8c138f31ce7",
    9: "3cb10b256fb966807cc7b488bed94f211db924d3",
    10: "1d3e4d009b3c49130c2b57c93ee14cd9ec4da199",
}
"""Data format → a commit for which it is the newest format. The first commit is the first release."""
PREVIOUS = max(RELEASES)
"""The data format of the last release."""
RECENT = [format for format in RELEASES if format >= 5]
"""The formats of the releases whose chart the tests compare with this one's."""
_NEVER_RELEASED = 2


def released_formats() -> dict[int, str]:
    """Map each format to its first release, up to and including this one, as the manual's format history has them."""
    page = (ROOT / "docs/design/versions.md").read_text()
    first_releases = {int(format): name for format, name in re.findall(r"^\| (\d+) \| ([\d.]+)", page, re.MULTILINE)}
    expected = set(range(1, FORMAT_VERSION + 1)) - {_NEVER_RELEASED}
    assert first_releases.keys() == expected, "the format history must name the release, or planned one, of each format"
    return {format: name for format, name in first_releases.items() if _numbers(name) <= _numbers(raftfs.__version__)}


def _numbers(release: str) -> list[int]:
    return [int(number) for number in release.split(".")[:3]]


def has_release(format: int) -> bool:
    """Return whether the history of this clone reaches back to the release with this data format."""
    command = ["git", "-C", str(ROOT), "cat-file", "-e", RELEASES[format]]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def extract_files(format: int, folder: Path, *paths: str) -> None:
    """Extract ``paths`` of the release with this data format into ``folder``."""
    if not has_release(format):
        pytest.skip(f"not shown: the history of this copy does not reach back to {RELEASES[format][:7]}")
    archive = subprocess.check_output(["git", "-C", str(ROOT), "archive", RELEASES[format], *paths])
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "--extract", "--no-same-owner", "--directory", folder], input=archive, check=True)


def extract_release(format: int, folder: Path) -> Release:
    """Extract the code of the release with this data format."""
    extract_files(format, folder, "raftfs", "cli")
    (folder / "cli").rename(folder / "raftfs_cli")
    return Release(folder)
