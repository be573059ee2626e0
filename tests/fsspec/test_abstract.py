"""Runs fsspec's conformance suite against a real cluster."""

import posixpath
from collections.abc import Callable

import pytest
from fsspec.tests import abstract

from raftfs.fsspec import RaftfsFileSystem

pytestmark = pytest.mark.sample(8)


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, fs: RaftfsFileSystem) -> RaftfsFileSystem:
        return fs

    @pytest.fixture
    def fs_path(self, folder: str) -> str:
        return folder

    @pytest.fixture
    def fs_join(self) -> Callable[..., str]:
        return posixpath.join


class TestCopy(Fixtures, abstract.AbstractCopyTests):
    pass


class TestGet(Fixtures, abstract.AbstractGetTests):
    pass


class TestOpen(Fixtures, abstract.AbstractOpenTests):
    pass


class TestPipe(Fixtures, abstract.AbstractPipeTests):
    pass


class TestPut(Fixtures, abstract.AbstractPutTests):
    pass


def test_every_class_of_the_fsspec_conformance_suite_is_run() -> None:
    """A later fsspec release may add test classes."""
    suite = {name for name in dir(abstract) if name.endswith("Tests")}
    assert suite == {f"Abstract{name}Tests" for name in ("Copy", "Get", "Open", "Pipe", "Put")}
