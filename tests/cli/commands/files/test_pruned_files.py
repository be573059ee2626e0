"""Commands that read an old revision of a directory, although the history has lost one of its files."""

import asyncio
import io
import random
import zipfile
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from raftfs import AsyncClient, connect
from raftfs.errors import Pruned
from raftfs.testing import LocalCluster
from raftfs_cli.terminal.exit_codes import FAILURE, NOT_FOUND, UNAVAILABLE
from tests.cli.conftest import Raftfs
from tests.support.pruning import NO_PERIODIC_PRUNING, prune_old_versions

OLD = {"a": b"old", "sub/z": b"old"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, **NO_PERIODIC_PRUNING) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def revision(cluster: LocalCluster) -> int:
    """A revision that has the files OLD in /d, and has lost /d/busy and /busy."""

    async def prepare() -> int:
        async with AsyncClient(cluster.url) as fs:
            for content in (b"old", b"new"):
                found = await fs.revision()
                for path in ("/busy", "/d/busy", "/d/a", "/d/sub/z"):
                    await fs.write(path, content, parents=True)
            await prune_old_versions(fs, "/busy", "/d/busy")
            return found

    return asyncio.run(prepare())


def files_in(directory: Path) -> dict[str, bytes]:
    return {
        path.relative_to(directory).as_posix(): path.read_bytes() for path in directory.rglob("*") if path.is_file()
    }


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("ls -r /d", ["a", "sub/", "sub/z"]),
        ("find /d --type f", ["/d/a", "/d/sub/z"]),
        ("du -s /d", ["6", "/d"]),
        ("diff /d", ["~", "a", "~", "sub/z"]),
    ],
)
def test_listings_show_the_rest(raftfs: Raftfs, revision: int, command: str, shown: list[str]) -> None:
    done = raftfs(*command.split(), "--revision", str(revision))
    assert (done.code, done.out.split()) == (NOT_FOUND, shown)
    assert f"/d/busy: its state at revision {revision} was pruned" in done.err


def test_a_pruned_file_that_is_not_asked_for_is_no_error(raftfs: Raftfs, cluster: LocalCluster, revision: int) -> None:
    assert raftfs("cat", "/d/a*", "--revision", str(revision)).out == "old"
    with connect(cluster.url) as fs:
        assert 0 < fs.history.revision_at(fs.stat("/d/a", revision=revision).modified) <= revision
        assert fs.sync.get("/d", "copy", revision=revision, exclude=["busy"]).added == [*OLD]


def test_copies_have_the_rest(raftfs: Raftfs, cluster: LocalCluster, home: Path, revision: int) -> None:
    assert raftfs("get", "-r", "/d", "got", "--revision", str(revision)).code == NOT_FOUND
    assert files_in(home / "got") == OLD
    assert raftfs("trash", "restore", "/d", "/undeleted", "--revision", str(revision)).code == NOT_FOUND
    assert "is not replaced" in raftfs("trash", "restore", "/d", "--replace", "--revision", str(revision)).err
    assert raftfs("get", "-r", "/undeleted").code == 0
    assert files_in(home / "undeleted") == OLD
    with urlopen(f"{cluster.url}/v1/archive/d?revision={revision}&skip_pruned=true") as response:
        archive = zipfile.ZipFile(io.BytesIO(response.read()))
    assert archive.namelist() == ["d/", "d/a", "d/busy.PRUNED.txt", "d/sub/", "d/sub/z"]
    planned = raftfs("snapshot", "restore", "/d", "--revision", str(revision), "--dry-run")
    assert (planned.code, planned.out.split()[2::3]) == (FAILURE, ["/d/a", "/d/sub/z"])


def test_sync_deletes_nothing(cluster: LocalCluster, home: Path, revision: int) -> None:
    kept = {"busy": b"mine", "busy.1": b"mine"}
    with connect(cluster.url) as fs:
        for name, content in kept.items():
            (home / name).write_bytes(content)
            fs.write(f"/synced/{name}", content, parents=True)
        with pytest.raises(Pruned, match="1 path could not be read: /d/busy"):
            fs.sync.get("/d", home, revision=revision, delete=True, max_delete=100)
        assert files_in(home) == OLD | kept
        missing = []
        done = fs.sync.copy(
            "/d",
            "/synced",
            revision=revision,
            delete=True,
            max_delete=100,
            on_error=lambda path, _: missing.append(path),
        )
        assert (missing, done.added, done.removed, done.kept) == (["/d/busy"], [*OLD], [], [*kept])


def test_download_continues_after_a_lost_file(raftfs: Raftfs, cluster: LocalCluster, home: Path) -> None:
    content = random.Random(1).randbytes(100_000)
    with connect(cluster.url) as fs:
        for name, data in {"0-lost": content, **OLD, "z-large": content[::-1]}.items():
            fs.write(f"/damaged/{name}", data, parents=True)
    corrupt_stored_bytes(cluster, content[:64])
    done = raftfs("get", "-r", "/damaged", "--jobs", "1", "--timeout", "3")
    assert (done.code, "could not be read: /damaged/0-lost" in done.err) == (UNAVAILABLE, True), done.err
    assert files_in(home / "damaged") == OLD | {"z-large": content[::-1]}


def corrupt_stored_bytes(cluster: LocalCluster, data: bytes) -> None:
    for path in Path(cluster.dir).rglob("chunks/**/*"):
        if path.is_file() and (offset := path.read_bytes().find(data)) >= 0:
            with path.open("r+b") as file:
                file.seek(offset)
                file.write(bytes(len(data)))
