"""Fixtures: the fsspec filesystem on a real cluster, and a separate directory for each test."""

import itertools
from collections.abc import Iterator

import fsspec
import pytest

from raftfs import LocalCluster
from raftfs.fsspec import RaftfsFileSystem

_numbers = itertools.count(1)


@pytest.fixture
def fs(raftfs_cluster: LocalCluster) -> RaftfsFileSystem:
    found = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url)
    assert isinstance(found, RaftfsFileSystem)
    return found


@pytest.fixture
def folder(fs: RaftfsFileSystem) -> Iterator[str]:
    path = f"/fsspec-{next(_numbers)}"
    fs.mkdir(path)
    yield path
    fs.rm(path, recursive=True)
