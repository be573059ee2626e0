"""What the playbooks know and say about data formats."""

import runpy
import subprocess
import zipfile

import pytest

from raftfs.compatibility import version_numbers
from tests.support.releases import RELEASES, has_release
from tests.support.repository import ROOT

FILTERS = runpy.run_path(str(ROOT / "deploy/filter_plugins/raftfs_formats.py"))


@pytest.mark.parametrize("format", RELEASES)
def test_format_of_each_release_is_found(tmp_path, format):
    if not has_release(format):
        pytest.skip("not shown: the history of this copy does not reach back to that release")
    command = ["git", "archive", "--format=zip", "-0", f"--output={tmp_path}/a.whl", RELEASES[format], "raftfs"]
    subprocess.run(command, cwd=ROOT, check=True)
    assert FILTERS["newest_format"]("a.whl", str(tmp_path)) == format
    assert FILTERS["oldest_served_format"]("a.whl", str(tmp_path)) == 1


def test_formats_of_this_release_are_found(tmp_path):
    with zipfile.ZipFile(tmp_path / "a.whl", "w") as wheel:
        wheel.write(version_numbers.__file__, "raftfs/version_numbers.py")
    assert FILTERS["newest_format"]("a.whl", str(tmp_path)) == version_numbers.FORMAT_VERSION
    assert FILTERS["oldest_served_format"]("a.whl", str(tmp_path)) == version_numbers.SERVED_FORMAT_MIN


def test_wheel_without_a_format_is_rejected(tmp_path):
    with zipfile.ZipFile(tmp_path / "a.whl", "w") as wheel:
        wheel.writestr("a.py", "FORMAT_VERSION_MIN = 1\n")
    with pytest.raises(ValueError, match="names no data format"):
        FILTERS["newest_format"]("a.whl", str(tmp_path))


@pytest.mark.parametrize(
    ("present", "is_automatic", "warns"), [(7, True, True), (0, True, True), (7, False, False), (8, True, False)]
)
def test_only_a_possible_switch_is_called_irreversible(present, is_automatic, warns):
    assert ("IRREVERSIBLE" in FILTERS["format_notice"](present, 8, is_automatic)) is warns
