"""The error for a wrong type names the argument."""

import inspect
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import raftfs

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def fs() -> Iterator[raftfs.Client]:
    with raftfs.LocalCluster(1, auth=True) as cluster, cluster.client() as client:
        client.write("/a", b"a")
        yield client


@pytest.mark.parametrize(
    ("name", "mistake"),
    [
        ("ca", lambda fs: raftfs.connect(fs.options.endpoints, ca=True)),
        ("change", lambda fs: fs.update("/a", b"b")),
        ("grants", lambda fs: fs.admin.tokens.create("ci", grants=5)),
        ("local", lambda fs: fs.get("/a", None)),
        ("local", lambda fs: fs.put(5, "/a")),
        ("local", lambda fs: fs.put_tree(5, "/a")),
        ("name", lambda fs: fs.buckets.create(5)),
        ("pattern", lambda fs: list(fs.glob(5))),
        ("target", lambda fs: fs.rename("/a", 5)),
    ],
)
def test_error_names_the_argument(fs: raftfs.Client, name: str, mistake) -> None:
    with pytest.raises(TypeError, match=f"^{name} must be "):
        mistake(fs)


EVERYDAY_CALLS = {
    **dict.fromkeys(("read", "read_text", "read_with_stat", "stat", "exists", "isdir", "isfile"), ("/a",)),
    **dict.fromkeys(("list", "list_page", "walk", "glob"), ("/",)),
    **dict.fromkeys(("mkdir", "rmdir", "remove", "lease"), ("/b",)),
    **dict.fromkeys(("write", "append"), ("/c", b"c")),
    **dict.fromkeys(("rename", "copy"), ("/a", "/d")),
    "compose": ("/c", [b"c"]),
    "get": ("/a", "file"),
    "get_tree": ("/", "tree"),
    "open": ("/a",),
    "put": ("file", "/c"),
    "put_tree": (".", "/tree"),
    "set_metadata": ("/a", {"a": "b"}),
    "update": ("/a", lambda data: data + b"a"),
    "write_text": ("/c", "c"),
}


async def finish(result) -> None:
    if hasattr(result, "__anext__"):
        await anext(result, None)
    elif hasattr(result, "__aenter__"):
        async with result:
            pass
    elif inspect.isawaitable(result):
        await result
    elif hasattr(result, "__enter__"):
        with result:
            pass
    elif isinstance(result, Iterator):
        next(result, None)


async def find_unnamed_arguments(function, *valid: object) -> dict[str, str]:
    """Pass a wrong type for each argument. Return the errors that do not name it."""
    signature = inspect.signature(function)
    unnamed = {}
    for name, parameter in signature.parameters.items():
        if parameter.annotation in (bool, "bool"):  # any object has a truth value
            continue
        try:
            await finish(function(**signature.bind(*valid).arguments | {name: object()}))
        except Exception as error:
            if not re.search(rf"\b{name.removesuffix('s')}s?\b(?! 0x)", str(error)):
                unnamed[name] = repr(error)
    return unnamed


@pytest.mark.parametrize("method", EVERYDAY_CALLS)
async def test_everyday_methods_name_each_argument(
    fs: raftfs.Client, method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").touch()
    async with raftfs.AsyncClient._from_options(fs.options) as async_fs:
        for client in (async_fs, fs):
            assert await find_unnamed_arguments(getattr(client, method), *EVERYDAY_CALLS[method]) == {}, client


@pytest.mark.parametrize("create", [raftfs.connect, raftfs.Client, raftfs.AsyncClient])
async def test_constructors_name_each_argument(fs: raftfs.Client, create) -> None:
    assert await find_unnamed_arguments(create, fs.options.endpoints) == {}


def test_error_of_a_callback_is_not_blamed_on_an_argument(fs: raftfs.Client) -> None:
    with pytest.raises(AttributeError, match="uper"):
        fs.update("/a", lambda data: data.uper(), parents=1)


async def test_coroutines_name_the_argument(fs: raftfs.Client) -> None:
    async with raftfs.AsyncClient._from_options(fs.options) as client:
        with pytest.raises(TypeError, match="name must be str, not int"):
            await client.snapshots.delete(5)
