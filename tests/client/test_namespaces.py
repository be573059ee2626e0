"""The namespaces of both clients, also in programs that patch, mock or pickle them."""

import gc
import inspect
import operator
import pickle
import weakref
from unittest import mock

import pytest

from docs.references.clients import namespaces
from raftfs import AsyncClient, Client
from raftfs.client.api.namespace import coroutine_methods


async def test_both_clients_have_the_namespaces(blocking: Client, fs: AsyncClient, folder: str) -> None:
    await fs.write(f"{folder}/a", b"1", parents=True)
    await fs.write(f"{folder}/a", b"22")
    results = [blocking.history.list(f"{folder}/a"), await fs.history.list(f"{folder}/a")]
    assert [[version.size for version in found.versions] for found in results] == [[2, 1]] * 2
    assert blocking.admin.quotas.set(folder, files_max=5) == await fs.admin.quotas.show(folder)
    assert blocking.admin.uploads.list(folder) == await fs.admin.uploads.list(folder) == []
    assert [member.id for member in blocking.admin.cluster.usage()] == ["n1"]


@pytest.mark.parametrize("client", [Client, AsyncClient])
@pytest.mark.parametrize("path", ["snapshots", "admin.tokens"])
async def test_methods_can_be_patched_for_all_clients_of_a_class(path: str, client: type) -> None:
    namespace = operator.attrgetter(path)
    fs = client("http://127.0.0.1:1")
    with mock.patch.object(namespace(client), "list", autospec=True, return_value=["fake"]) as patched:
        result = namespace(fs).list(timeout=1)
        assert (await result if client is AsyncClient else result) == ["fake"]
        patched.assert_called_once_with(mock.ANY, timeout=1)
    assert inspect.ismethod(namespace(fs).list)


@pytest.mark.parametrize("client", [Client, AsyncClient])
@pytest.mark.parametrize("is_instance", [False, True])
async def test_autospec_has_the_namespaces_and_checks_their_calls(client: type, is_instance: bool) -> None:
    fake = mock.create_autospec(client, instance=is_instance)
    fs = fake if is_instance else fake("http://127.0.0.1:1")
    for path, namespace in namespaces().items():
        for name in coroutine_methods(namespace):
            method = operator.attrgetter(f"{path}.{name}")(fs)
            assert isinstance(method, mock.AsyncMock) == (client is AsyncClient), (path, name)
    fs.admin.tokens.create.return_value = "secret"
    result = fs.admin.tokens.create("ci", ["reader:/"])
    assert (await result if client is AsyncClient else result) == "secret"
    fs.admin.tokens.create.assert_called_once_with(name="ci", grants=["reader:/"])
    with pytest.raises(TypeError, match="missing a required argument: 'name'"):
        fs.snapshots.create()
    with pytest.raises(AttributeError):
        fs.snapshots.craete("misspelled")


def test_methods_can_be_patched_on_one_client(blocking: Client) -> None:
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
    assert len(pickle.loads(pickle.dumps(blocking.history.list))(f"{folder}/a").versions) == 1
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
