"""Which text looks like a remote location, and how to write a local path that does."""

from pathlib import Path

import pytest

from raftfs import LocalCluster, NodeConfig
from raftfs.common.disk import remote_spellings
from raftfs.errors import InvalidPath

REMOTE = """
    s3://bucket/key S3://bucket sftp://me@host/dir https://host:8443/dir raftfs:///dir file:///dir git+ssh://host/dir
    simplecache::s3://bucket s3:/bucket prdo:/a prdo:a prdo: 1fichier: nas1:2026 nas.example.org:dir host:~/dir
    me@host:dir u@h:dir 10.0.0.5:dir me@[::1]:dir [fe80::1]:dir s3:host/bucket s3:10.0.0.5:9000/bucket s3:http://host/b
    rclone:offsite:dir :s3:bucket :sftp,host=h:dir host::module
"""
ORDINARY = r"""
    plain - . /s3:/bucket ./s3://bucket ../host:dir dir/host:dir C: C:\backups C:/backups C://backups d:backups
    \\?\C:\backups 14:30 2026-12-30T02:30:00 2026-12-30T02:30:00+01:00/a backup-2026-12-30T02:30:00.tar log_9:05.txt
    backup14:30 db@14:30.tar 16:9.png
"""


def test_remote_and_ordinary_spellings() -> None:
    assert [text for text in REMOTE.split() if not remote_spellings.is_remote(text)] == []
    assert [*filter(remote_spellings.is_remote, [*ORDINARY.split(), "", "Re: hello", "Mon 14:30"])] == []


def test_the_advice_leads_to_the_directory_that_the_spelling_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for text in REMOTE.split():
        for given in (text, Path(text)):
            with pytest.raises(InvalidPath) as raised:
                remote_spellings.require_local(given)
            literal = remote_spellings.require_local(raised.value.detail.rpartition(" write ")[2])
            assert remote_spellings.require_local(literal) == tmp_path / text


def test_servers_reject_a_remote_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InvalidPath):
        LocalCluster(dir="s3://bucket/cluster")
    member = {"id": "n1", "peer": "127.0.0.1:1", "url": "http://127.0.0.1:2"}
    with pytest.raises(ValueError, match="looks like a remote location"):
        NodeConfig(id="n1", cluster_id="c", data_dir="s3://bucket/data", members=[member])
