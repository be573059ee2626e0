"""A URL selects a saved connection or servers, and a mistake selects neither the wrong cluster nor its credentials."""

import json
import pickle
from pathlib import Path

import fsspec
import pytest

from raftfs import LocalCluster, errors
from raftfs.client.options import Options
from raftfs.common.net.tokens import make_token
from raftfs.fsspec import RaftfsFileSystem

TOKEN = make_token()


@pytest.fixture(autouse=True)
def saved(raftfs_cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("RAFTFS_CONFIG_DIR", str(tmp_path))
    file = tmp_path / "connections.toml"
    file.write_text(
        f'[connections.prod]\nendpoints = ["{raftfs_cluster.url}"]\n'
        '[connections.vault]\nendpoints = ["https://127.0.0.1:1", "https://vaults:1"]\n'
        f'token = "{TOKEN}"\n'
    )
    return file


def options_of(url: str, **options: str) -> Options:
    """Return what a URL selects, without connecting."""
    found: Options = fsspec.url_to_fs(url, **options)[0].client.options
    return found


def test_a_saved_connection_is_used_here_and_in_other_processes(
    fs: RaftfsFileSystem, folder: str, saved: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://127.0.0.1:1")
    monkeypatch.setenv("RAFTFS_TOKEN", make_token())
    url = f"raftfs://prod{folder}/f"
    with fsspec.open(url, "wb") as file:
        file.write(b"here")
    assert fs.cat_file(url) == b"here"
    found, path = fsspec.url_to_fs(url)
    assert found.client.options.token is None
    assert found.unstrip_protocol(path) == url
    assert json.loads(found.to_json())["host"] == "prod"
    assert options_of("raftfs://vault/f").token == TOKEN
    pickled = pickle.dumps(found)
    saved.unlink()
    assert pickle.loads(pickled).cat_file(url) == b"here"


@pytest.mark.parametrize("host", ["vault:7400", "vault.example.org", "vault2", "valut", "localhost", "storage"])
def test_other_names_are_servers_and_get_no_saved_credentials(host: str) -> None:
    options = options_of(f"raftfs://{host}/f")
    assert options.endpoints == (f"http://{host.removesuffix(':7400')}:7400",)
    assert (options.token, options.connection) == (None, None)


def test_a_pickled_server_does_not_become_a_connection(saved: Path) -> None:
    pickled = pickle.dumps(fsspec.url_to_fs("raftfs://storage/f")[0])
    saved.write_text('[connections.storage]\nendpoints = ["http://127.0.0.1:1"]\n')
    assert pickle.loads(pickled).client.options.endpoints == ("http://storage:7400",)


def test_two_clusters_are_never_confused(fs: RaftfsFileSystem, folder: str, saved: Path) -> None:
    fs.pipe_file(f"{folder}/a", b"x")
    with pytest.raises(errors.ConfigError, match="but this filesystem uses"):
        fs.mv(f"raftfs://prod{folder}/a", f"raftfs://vault{folder}/b")
    with pytest.raises(errors.ConfigError, match="but this filesystem uses"):
        fs.rm([f"raftfs://vault{folder}/a"])
    for call in (fs.cat_file, fs.exists, fs.rm):
        with pytest.raises(errors.ConfigError, match=r"the server \S+, but this filesystem uses"):
            call(f"raftfs://127.0.0.1:1{folder}/a")
    assert fs.ls(folder, detail=False) == [f"{folder}/a"]
    with pytest.raises(errors.ConfigError, match="only one of them"):
        options_of("raftfs://prod/f", connection="vault")
    saved.write_text("not TOML")
    with pytest.raises(errors.ConfigError, match="cannot read the connections"):
        options_of("raftfs://prod/f")
