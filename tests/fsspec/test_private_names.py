"""The overrides and private names of fsspec, universal-pathlib and Django fit the installed releases."""

import importlib
import inspect
import subprocess
import sys
from pathlib import Path

import fsspec
import pytest
from fsspec.caching import caches

from raftfs.fsspec import RaftfsFileSystem

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_LIBRARIES = ("fsspec", "upath", "django")


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("raftfs.fsspec.filesystem", "RaftfsFileSystem"),
        ("raftfs.fsspec.patterns", "LiteralPathFileSystem"),
        ("raftfs.fsspec.files", "RaftfsFile"),
        ("raftfs.django", "Storage"),
    ],
)
def test_overrides_take_the_parameters_of_the_original(module: str, name: str) -> None:
    kind = getattr(importlib.import_module(module), name)
    base = next(one for one in kind.__mro__ if one.__module__.startswith(_LIBRARIES))
    overrides = [one for one, value in vars(kind).items() if inspect.isfunction(value) and hasattr(base, one)]
    assert overrides
    for method in set(overrides) - {"__init__"}:
        if inspect.isfunction(original := getattr(base, method)):
            expected = _positional_names(original)
            assert _positional_names(getattr(kind, method))[: len(expected)] == expected, method


def _positional_names(function: object) -> list[str]:
    assert callable(function)
    return [one.name for one in inspect.signature(function).parameters.values() if one.kind in _POSITIONAL]


@pytest.mark.parametrize(
    ("library", "attribute", "module"),
    [
        ("fsspec.spec", "AbstractFileSystem._fs_token", "raftfs.fsspec"),
        ("upath", "UPath._rmdir_empty", "raftfs.fsspec.upath"),
    ],
)
def test_release_without_an_overridden_name_is_rejected(library: str, attribute: str, module: str) -> None:
    pytest.importorskip(library)
    script = f"import {library}; del {library}.{attribute}; import {module}"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert "ImportError: raftfs does not support this release" in done.stderr
    assert attribute.partition(".")[2] in done.stderr.splitlines()[-1]


def test_environment_and_url_select_the_cached_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    for url in "http://127.0.0.1:1", "http://127.0.0.1:2":
        monkeypatch.setenv("RAFTFS_ENDPOINTS", url)
        assert list(fsspec.filesystem("raftfs").client.options.endpoints) == [url]
    named, path = fsspec.url_to_fs("raftfs://127.0.0.1:3/a")
    assert list(named.client.options.endpoints) == ["http://127.0.0.1:3"]
    assert path == "/a"


def test_every_cache_reads_the_opened_version(fs: RaftfsFileSystem, folder: str) -> None:
    # "parts" only has the data that the caller provides, and "mmap" leaks its temporary file.
    for cache_type in caches.keys() - {None, "parts", "mmap"}:
        fs.pipe_file(f"{folder}/f", b"a" * 100)
        with fs.open(f"{folder}/f", block_size=10, cache_type=cache_type) as file:
            fs.pipe_file(f"{folder}/f", b"b" * 100)
            assert file.read() == b"a" * 100, cache_type


def test_bulk_methods_expand_patterns(fs: RaftfsFileSystem, folder: str, tmp_path: Path) -> None:
    files = {f"{folder}/d[1]/sub/a": b"a", f"{folder}/d1/b": b"b"}
    fs.pipe(files)
    assert fs.cat(f"{folder}/d1/b") == b"b"
    assert fs.cat(f"{folder}/d*", recursive=True) == files
    assert fs.cat(f"{folder}/d[1]", recursive=True) == {f"{folder}/d[1]/sub/a": b"a"}
    fs.copy(f"{folder}/d*", f"{folder}/copy", recursive=True)
    fs.get(f"{folder}/copy/*", f"{tmp_path}/", recursive=True)
    assert (tmp_path / "d[1]/sub/a").read_bytes() == b"a"


def test_path_objects_are_literal_too(fs: RaftfsFileSystem, folder: str, tmp_path: Path) -> None:
    (tmp_path / "a[1]").write_bytes(b"literal")
    (tmp_path / "a1").write_bytes(b"match")
    fs.put(tmp_path / "a[1]", f"{folder}/b[1]")
    fs.copy(Path(folder, "b[1]"), f"{folder}/c[1]")
    fs.get(Path(folder, "c[1]"), tmp_path / "d")
    assert (tmp_path / "d").read_bytes() == b"literal"


def test_wrapper_on_the_loop_of_fsspec_shares_a_filesystem(fs: RaftfsFileSystem, folder: str) -> None:
    fs.pipe_file(f"{folder}/f", b"abcd")
    references = fsspec.filesystem("reference", fo={"part": [f"raftfs://{folder}/f", 1, 2]}, fs=fs)
    assert references.loop is not fs.loop
    assert fsspec.asyn.sync(references.loop, references._cat_file, "part") == b"bc"
    generic = fsspec.filesystem("generic", default_method="options", storage_options={"raftfs": fs.storage_options})
    generic.pipe_file(f"raftfs://{folder}/g", b"new")
    assert fs.cat_file(f"{folder}/g") == b"new"
