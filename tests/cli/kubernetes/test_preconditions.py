"""The parts of the check before an upgrade that send no request to the cluster."""

import socket
from pathlib import Path

import pytest

from raftfs.common.net import certificates
from raftfs.errors import Conflict
from raftfs_cli.kubernetes.preconditions import require_first_installation, validate_configs
from tests.support.ports import free_address


def test_the_secret_may_be_missing_only_if_no_member_runs() -> None:
    absent = f"https://{free_address()}"
    assert "first installation" in require_first_installation([absent])
    with socket.create_server(("127.0.0.1", 0)) as member, pytest.raises(Conflict, match="Check secretName"):
        require_first_installation([absent, f"https://127.0.0.1:{member.getsockname()[1]}"])


def test_renamed_members_are_rejected(tmp_path: Path) -> None:
    certificates.make_ca(tmp_path)
    certificate = certificates.issue(tmp_path, "members", hosts=["old-0"])

    def validate(name: str) -> None:
        (tmp_path / "node.toml").write_text(
            f"""
            cluster_id = "c"
            data_dir = "/data"
            peer_tls = {{cert = "{certificate}", key = "/key", ca = "/ca"}}
            members = [{{id = "{name}", peer = "127.0.0.1:1", url = "http://127.0.0.1:2"}}]
            """
        )
        validate_configs(tmp_path / "node.toml", name, None)

    validate("old-0")
    with pytest.raises(Conflict, match="not for new-0"):
        validate("new-0")
