"""Namespaces and earlier names reach the same methods, also in programs that subclass or patch the clients."""

import gc
import inspect
import operator
import pickle
import weakref
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftfs import AsyncClient, Client, VersionList
from raftfs.copying import backup
from tests.support.released_clients import subclass_source


async def test_both_clients_work_with_both_names(blocking: Client, fs: AsyncClient, folder: str) -> None:
    await fs.write(f"{folder}/a", b"1", parents=True)
    await fs.write(f"{folder}/a", b"22")
    results = [
        blocking.history.list(f"{folder}/a"),
        blocking.history(f"{folder}/a"),
        Client.history(blocking, f"{folder}/a"),
        await fs.history.list(f"{folder}/a"),
        await fs.history(f"{folder}/a"),
        await AsyncClient.history(fs, f"{folder}/a"),
    ]
    assert [[version.size for version in found.versions] for found in results] == [[2, 1]] * 6
    assert blocking.admin.quotas.set(folder, files_max=5) == await fs.quota(folder)
    assert blocking.admin.uploads.list(folder) == await fs.admin.uploads.list(folder) == []
    assert [member.id for member in blocking.admin.cluster.usage()] == ["n1"]


def test_override_of_an_earlier_name_also_serves_the_new_name(server_url: str, folder: str) -> None:
    class Limited(Client):
        def set_quota(self, path: Any, **options: Any) -> Any:
            return super().set_quota(path, files_max=7)

    with Limited(server_url) as fs:
        fs.mkdir(folder)
        assert fs.admin.quotas.set(folder, files_max=1000).files_max == 7


async def test_library_calls_overrides_only_with_released_arguments(
    server_url: str, folder: str, tmp_path: Path
) -> None:
    module: dict[str, Any] = {}
    exec(subclass_source(lambda name: name not in ("from_options", "send_files")), module)  # a default is a lambda
    async with module["MyAsyncClient"](server_url) as fs:
        async with fs.lease(folder) as lease, fs.open(f"{folder}/a", "w", parents=True, lease=lease) as file:
            await file.write("text")
        async with fs.open(f"{folder}/a") as file:
            assert await file.read() == "text"
        await fs.write_text(f"{folder}/b", await fs.read_text(f"{folder}/a"))
        async with fs.transaction() as tx:
            tx.remove(f"{folder}/a")
        await fs.undelete(f"{folder}/a")
        await fs.get_tree(folder, tmp_path / "tree")
        await fs.put_tree(tmp_path / "tree", f"{folder}/put")
        await fs.sync_put(tmp_path / "tree", f"{folder}/sync", delete=True)
        await fs.sync_copy(f"{folder}/sync", f"{folder}/copy")
        assert [entry.name async for entry in fs.iterdir(f"{folder}/copy")] == ["a", "b"]
        assert len([step async for step in fs.walk(folder)]) == 4
    inner = {"open_writer", "open_reader", "write", "read", "commit", "lease_release", "list", "export_pages"}
    assert inner <= module["calls"]
    with module["MyClient"](server_url) as blocking:
        with blocking.open(f"{folder}/c", "wb") as file:
            file.write(b"data")
        blocking.remove(f"{folder}/c")
        assert [entry.name for entry in blocking.iterdir(f"{folder}/copy")] == ["a", "b"]


async def test_library_works_with_a_subclass_that_shadows_namespaces(
    server_url: str, folder: str, tmp_path: Path
) -> None:
    calls = []

    class Released(AsyncClient):
        def __init__(self, url: str) -> None:
            super().__init__(url)
            self.admin = self.auth = self.snapshots = self.trash = self.leases = "its own"

        async def history(self, path: Any, **options: Any) -> VersionList:
            calls.append("history")
            return await super().history(path, **options)

        async def snapshot_create(self, name: str, **options: Any) -> Any:
            calls.append("snapshot_create")
            return await super().snapshot_create(name, **options)

    async with Released(server_url) as fs:
        async with fs.lease(folder) as lease:
            first = await fs.write(f"{folder}/a", b"1", parents=True, lease=lease)
        await fs.write(f"{folder}/a", b"2")
        assert len((await fs.history(f"{folder}/a")).versions) == 2
        await fs.restore(folder, revision=first.revision)
        assert calls == ["history", "snapshot_create"]
        await backup.create(fs, tmp_path / "backup")


@pytest.mark.parametrize("autospec", [None, True])
@pytest.mark.parametrize("on_class", [False, True])
@pytest.mark.parametrize("client", [Client, AsyncClient])
@pytest.mark.parametrize(("name", "new"), [("snapshot_list", "snapshots.list"), ("buckets", "buckets.list")])
async def test_earlier_names_can_be_patched(
    name: str, new: str, client: type, on_class: bool, autospec: bool | None
) -> None:
    fs = client("http://127.0.0.1:1")
    original = getattr(fs, name)
    with mock.patch.object(client if on_class else fs, name, autospec=autospec, return_value=["fake"]) as patched:
        result = getattr(fs, name)(timeout=1)
        assert (await result if client is AsyncClient else result) == ["fake"]
        patched.assert_called_once_with(*[fs] if on_class and autospec else [], timeout=1)
        if name == "snapshot_list":
            assert fs.snapshots.list == fs.snapshot_list
    assert getattr(fs, name) == original == operator.attrgetter(new)(fs)


@pytest.mark.parametrize("client", [Client, AsyncClient])
def test_specification_from_the_class_has_the_earlier_names(client: type) -> None:
    fake = mock.create_autospec(client, instance=True)
    for name in ("token_list", "buckets"):
        assert isinstance(getattr(fake, name), mock.AsyncMock) == (client is AsyncClient)
    with pytest.raises(TypeError):
        fake.history()


def test_new_names_can_be_patched_on_one_client(blocking: Client) -> None:
    with (
        mock.patch.object(blocking.admin.tokens, "list", return_value=["token"]),
        mock.patch.object(blocking.buckets, "show", return_value="bucket"),
    ):
        assert blocking.admin.tokens.list() == ["token"]
        assert blocking.buckets.show("a") == "bucket"
        assert inspect.ismethod(Client("http://127.0.0.1:1").buckets.show)
    assert blocking.admin.tokens.list() == []


def test_namespaces_and_their_methods_can_be_pickled(blocking: Client, folder: str) -> None:
    blocking.write(f"{folder}/a", b"1", parents=True)
    for sent in (blocking.history, blocking.history.list):
        assert len(pickle.loads(pickle.dumps(sent))(f"{folder}/a").versions) == 1
    assert pickle.loads(pickle.dumps(blocking.admin)).quotas.show(folder).files == 1


def test_client_that_has_used_namespaces_is_freed_without_garbage_collection(server_url: str) -> None:
    gc.disable()
    try:
        fs = Client(server_url)
        fs.admin.cluster.status()
        fs.buckets.list()
        reference = weakref.ref(fs)
        del fs
        assert reference() is None
    finally:
        gc.enable()


def test_misspelled_argument_lists_the_valid_ones(blocking: Client) -> None:
    with pytest.raises(TypeError, match=r"create\(\) got an unexpected .*'expires'.*; it takes name, revision, at"):
        blocking.snapshots.create("a", expires=1)
