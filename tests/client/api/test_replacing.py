"""``replacing``: a directory changes in one commit, or not at all."""

import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs.models.lifecycle import LifecycleRule
from raftfs.testing import LocalCluster
from tests.support.clusters import run_cluster, wait_until


def files(fs: Client, top: str) -> dict[str, bytes]:
    found = [entry.path for entry in fs.list(top, recursive=True) if entry.type == "file"]
    return {path.removeprefix(f"{top}/"): fs.read(path) for path in found}


def names(fs: Client, directory: str) -> list[str]:
    return [entry.path.removeprefix(f"{directory}/") for entry in fs.list(directory)]


@pytest.fixture
def sales(blocking: Client, folder: str) -> str:
    blocking.write(f"{folder}/sales/day/old", b"old", parents=True)
    return f"{folder}/sales"


@pytest.mark.parametrize("copy", [False, True])
def test_stage_appears_with_one_commit(blocking: Client, folder: str, sales: str, copy: bool) -> None:
    with blocking.replacing(sales, keep_as=f"{folder}/editions/1", copy=copy) as staged:
        blocking.write(f"{staged}/new", b"new")
        assert files(blocking, sales) == {"day/old": b"old"}
        before = blocking.revision()

    expected = {"day/old": b"old", "new": b"new"} if copy else {"new": b"new"}
    assert files(blocking, sales) == files(blocking, f"{folder}/editions/1") == expected
    assert [entry.path for entry in blocking.list(folder, at=before + 1)] == [f"{folder}/editions", sales]
    assert not [lease for lease in blocking.leases.list() if lease.name.startswith(f"{folder}/")]


async def test_first_edition_with_the_async_client(fs: AsyncClient, folder: str) -> None:
    async with fs.replacing(f"{folder}/sales", copy=True) as staged:
        await fs.remove(staged, recursive=True)  # as zarr does before it writes
        await fs.write(f"{staged}/new", b"new", parents=True)
    assert [entry.path async for entry in fs.list(folder, recursive=True)] == [f"{folder}/sales", f"{folder}/sales/new"]


@pytest.mark.parametrize("raised", [ValueError, KeyboardInterrupt])
def test_exception_changes_nothing(blocking: Client, folder: str, sales: str, raised: type[BaseException]) -> None:
    with pytest.raises(raised), blocking.replacing(sales, keep_as=f"{folder}/kept") as staged:  # noqa: PT012
        blocking.write(f"{staged}/new", b"new")
        raise raised
    assert names(blocking, folder) == ["sales"]
    assert files(blocking, sales) == {"day/old": b"old"}


def publish(fs: Client, target: str) -> None:
    with fs.replacing(target) as staged:
        fs.write(f"{staged}/day/old", b"rival", parents=True)


@pytest.mark.parametrize("name", ["sales", "missing"])
@pytest.mark.parametrize("rival", [publish, lambda fs, target: fs.write(f"{target}/day/old", b"rival", parents=True)])
def test_slower_writer_fails(
    blocking: Client, folder: str, sales: str, name: str, rival: Callable[[Client, str], object]
) -> None:
    target = f"{folder}/{name}"
    with (
        pytest.raises(errors.PreconditionFailed, match=f"^{target} was not replaced, because it has changed"),
        blocking.replacing(target, keep_as=f"{folder}/kept"),
    ):
        rival(blocking, target)
    assert files(blocking, target) == {"day/old": b"rival"}
    assert set(names(blocking, folder)) == {"sales", name}


def test_invalid_paths_fail_before_the_block(blocking: Client, folder: str, sales: str) -> None:
    for path, keep_as, kind in (
        ("/", None, errors.InvalidRequest),
        (f"{sales}/day/old", None, errors.NotADirectory),
        (sales, f"{sales}/kept", errors.InvalidRequest),
        (f"{folder}/other", sales, errors.AlreadyExists),
    ):
        with pytest.raises(kind), blocking.replacing(path, keep_as=keep_as):
            pytest.fail("the block has run")
    assert names(blocking, folder) == ["sales"]
    assert names(blocking, f"{sales}/day") == ["old"]


KILLED_WRITER = """
import os, sys, raftfs
with raftfs.connect(sys.argv[1]) as fs, fs.replacing(sys.argv[2]) as staged:
    fs.write(f"{staged}/half", b"")
    os._exit(0)
"""


def test_stage_of_a_killed_writer_is_removed(blocking: Client, server_url: str, folder: str, sales: str) -> None:
    subprocess.run([sys.executable, "-c", KILLED_WRITER, server_url, sales], check=True)
    workspace, _ = names(blocking, folder)
    blocking.leases.release(f"{folder}/{workspace}")  # instead of waiting until it expires
    publish(blocking, sales)
    assert names(blocking, folder) == ["sales"]


@pytest.mark.deep
def test_live_writer_gets_its_lease_back_and_keeps_its_stage(blocking: Client, folder: str, sales: str) -> None:
    with blocking.replacing(sales) as staged:
        blocking.write(f"{staged}/new", b"new")
        workspace = staged.rpartition("/")[0]
        blocking.leases.release(workspace)
        wait_until("it is held again", lambda: workspace in [one.name for one in blocking.leases.list()])
        publish(blocking, f"{folder}/other")
    assert files(blocking, sales) == {"new": b"new"}


def test_remainder_of_a_removed_stage_is_not_published(blocking: Client, folder: str, sales: str) -> None:
    with pytest.raises(errors.PreconditionFailed, match="deleted the stage"), blocking.replacing(sales) as staged:  # noqa: PT012
        blocking.remove(staged.rpartition("/")[0], recursive=True)
        blocking.write(f"{staged}/second-half", b"", parents=True)
    assert files(blocking, folder) == {"sales/day/old": b"old"}


@pytest.fixture(scope="module")
def secured() -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, auth=True) as cluster:
        yield cluster


@pytest.mark.cluster
@pytest.mark.parametrize("parent", ["", "/team"])
def test_writer_keeps_the_settings_and_cannot_escape_a_quota(secured: LocalCluster, parent: str) -> None:
    sales = f"{parent}/sales"
    with secured.client() as admin:
        admin.mkdir(f"{sales}/day", parents=True)
        admin.set_metadata(sales, {"mode": "0750"})
        admin.admin.quotas.set(sales, files_max=2)
        admin.admin.quotas.set(f"{sales}/day", bytes_max=5)
        rules = admin.admin.lifecycle.set(sales, [LifecycleRule(id="old", expire_s=86_400)]).rules
        admin.shares.create(sales)
        shares = admin.shares.list()
        token = admin.admin.tokens.create(f"writer{len(parent)}", [f"writer:{parent or '/'}"])

        with secured.client(token=token) as fs:
            publish(fs, sales)
            for written, kind in (
                (["day/1", "day/2"], errors.QuotaExceeded),
                (["day/1", "2", "3"], errors.QuotaExceeded),
                (["1"], errors.NotFound),
            ):
                with pytest.raises(kind, match="quota"), fs.replacing(sales) as staged:  # noqa: PT012
                    for name in written:
                        fs.write(f"{staged}/{name}", b"123", parents=True)
            if parent:
                with pytest.raises(errors.Forbidden, match="stages it in /,"), fs.replacing(parent):
                    pass

        assert files(admin, sales) == {"day/old": b"rival"}
        assert admin.stat(sales).metadata == {"mode": "0750"}
        assert admin.admin.quotas.show(sales).files_max == 2
        assert admin.admin.quotas.show(f"{sales}/day").bytes_max == 5
        assert admin.admin.lifecycle.show(sales).rules == rules
        assert admin.shares.list() == shares
