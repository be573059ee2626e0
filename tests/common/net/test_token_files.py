"""Reading tokens from files."""

from pathlib import Path

import pytest

from raftfs import Client
from raftfs.common.net.tokens import make_token, read_token
from raftfs.errors import ConfigError


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig"])
def test_token_file_may_have_a_bom_and_crlf(tmp_path: Path, encoding: str) -> None:
    token = make_token()
    (tmp_path / "token").write_text(f"{token}\r\n", encoding=encoding)
    assert read_token(f"@{tmp_path}/token") == token


def test_error_names_the_file_that_contains_no_token(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("secret")
    with pytest.raises(ConfigError, match=f"{tmp_path}/token does not contain a raftfs access token"):
        read_token(f"@{tmp_path}/token")


@pytest.mark.parametrize("is_given", [True, False])
def test_relative_token_file_is_found_after_a_change_of_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_given: bool
) -> None:
    token = make_token()
    (tmp_path / "token").write_text(token)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTFS_TOKEN", "@token")
    with Client("http://127.0.0.1:1", token="@token" if is_given else None) as fs:
        monkeypatch.chdir("/")
        assert fs.options.read_token() == token
