"""Reading tokens from files."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs import Client
from raftfs.errors import ConfigError
from raftfs.net.tokens import make_token, read_token


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig"])
def test_a_token_is_read_whatever_the_editor_put_around_it(tmp_path: Path, encoding: str) -> None:
    token = make_token()
    (tmp_path / "token").write_text(f"{token}\r\n", encoding=encoding)
    assert read_token(f"@{tmp_path}/token") == token


def test_a_file_without_one_is_named(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("secret")
    with pytest.raises(ConfigError, match=f"{tmp_path}/token does not contain a raftfs access token"):
        read_token(f"@{tmp_path}/token")


@pytest.mark.parametrize("is_given", [True, False])
def test_a_client_reads_its_token_wherever_its_process_goes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_given: bool
) -> None:
    token = make_token()
    (tmp_path / "token").write_text(token)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTFS_TOKEN", "@token")
    with Client("http://127.0.0.1:1", token="@token" if is_given else None) as fs:
        monkeypatch.chdir("/")
        assert fs.options.read_token() == token
