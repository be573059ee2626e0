"""Opening a file with O_TRUNC and writing it makes a single version."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.mount.conftest import SharedDirectory


def version_sizes(place: SharedDirectory, name: str) -> list[int]:
    return [version.size for version in place.fs.history(f"{place.path}/{name}").versions]


@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDWR, os.O_WRONLY | os.O_APPEND])
def test_other_machines_see_the_old_contents_until_the_new_ones_are_saved(place: SharedDirectory, flags: int) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    file = os.open(place.here / "file", flags | os.O_TRUNC)
    try:
        assert os.fstat(file).st_size == 0
        assert (place.there / "file").read_bytes() == b"old"
        os.write(file, b"newer")
    finally:
        os.close(file)
    assert (place.there / "file").read_bytes() == b"newer"
    assert version_sizes(place, "file") == [5, 3]


@pytest.mark.parametrize(
    ("command", "expected"),
    [("printf newer > file", b"newer"), ("env printf newer > file", b"newer"), (": > file", b"")],
)
def test_shell_redirection_makes_one_version(place: SharedDirectory, command: str, expected: bytes) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    subprocess.run(["sh", "-c", command], cwd=place.here, check=True)
    assert place.fs.read(f"{place.path}/file") == expected
    assert version_sizes(place, "file") == [len(expected), 3]


@pytest.mark.parametrize("flags", [os.O_WRONLY, os.O_RDONLY])
def test_close_saves_a_truncation_without_data(place: SharedDirectory, flags: int) -> None:
    place.fs.write(f"{place.path}/file", b"old")
    os.close(os.open(place.here / "file", flags | os.O_TRUNC))
    assert version_sizes(place, "file") == [0, 3]
