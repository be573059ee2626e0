"""Configuration files: the accepted spellings, and the messages for invalid keys."""

from pathlib import Path
from typing import Any

import pytest
import tomli_w

from raftfs.config import FrontendConfig, NodeConfig
from raftfs.errors import ConfigError

MEMBER = {"id": "n1", "peer": "127.0.0.1:7501", "url": "http://127.0.0.1:7401"}
MINIMAL: dict[str, Any] = {"id": "n1", "cluster_id": "c", "data_dir": "d", "members": [MEMBER]}
FRONTEND: dict[str, Any] = {"listen": "127.0.0.1:7400", "nodes": ["http://127.0.0.1:7401"]}


def write_config(tmp_path: Path, values: dict[str, Any]) -> Path:
    file = tmp_path / "raftfs.toml"
    file.write_text(tomli_w.dumps(values))
    return file


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        ({"id": "n2"}, "id 'n2' is not among the members"),
        ({"cluster_id": "c\n"}, "cluster_id: must be 1 to 63 letters, digits"),
        ({"member": 1}, "member: unknown field; did you mean members?"),
        ({"self": 1}, "self: unknown field"),
        ({"members": []}, "members: must have at least 1 item"),
        ({"public_url": "ftp://x"}, "public_url 'ftp://x' is not a URL"),
        ({"backup_recipients": ["age1typo"]}, "backup_recipients: 'age1typo' is not an age public key"),
        ({"backup_recipients": ["AGE-SECRET-KEY-1ABC"]}, "backup_recipients: a private key was given"),
        ({"s3_url": "s3.example.org"}, "s3_url 's3.example.org' is not a URL"),
        ({"times": {"heartbeat_ms": 400}}, "times: the timeouts must satisfy 3 * heartbeat_ms"),
        ({"times": {"heartbeat_ms": 4}}, "times.heartbeat_ms: must be at least 5"),
        ({"times": {"verify": "once"}}, "verify comes after [times]"),
        ({"client_listen": "0.0.0.0:7401"}, "client address 0.0.0.0:7401 is not loopback"),
        ({"peer_listen": "0.0.0.0:7501"}, "peer address 0.0.0.0:7501 is not loopback"),
        ({"members": [MEMBER | {"peer": "127.0.0.1"}]}, "members.0: address '127.0.0.1' is not host:port"),
        ({"auth": {}}, "[auth] without [client_tls] requires root_tokens"),
        ({"reserve_bytes": -1}, "reserve_bytes: must be at least 0"),
        ({"verify": "never"}, "verify: must be one of always, once, but is 'never'"),
        ({"log_level": "LOUD"}, "log_level: must be one of DEBUG, INFO, WARNING, ERROR"),
        ({"scrub_mb_per_s": float("nan")}, "scrub_mb_per_s: must be greater than 0"),
    ],
)
def test_invalid_node_configuration_is_explained(wrong: dict[str, Any], says: str, tmp_path: Path) -> None:
    file = write_config(tmp_path, MINIMAL | wrong)
    with pytest.raises(ConfigError) as found:
        NodeConfig.load(file)
    assert found.value.detail.startswith(f"configuration {file}: {says}")


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        ({"nodes": []}, "nodes: must have at least 1 item"),
        ({"nodes": ["x"]}, "url 'x' must start with http"),
        ({"nodes": ["http://files.example:7401"]}, "url http://files.example:7401 is not loopback"),
        ({"listen": "0.0.0.0:7400"}, "listen address 0.0.0.0:7400 is not loopback"),
        ({"tls": {"cert": "c", "key": "k", "require_client_cert": True}}, "tls: require_client_cert requires ca"),
        ({"nodes_tls": {"ca": "a", "cert": "c"}}, "nodes_tls: cert and key must be set together"),
    ],
)
def test_invalid_frontend_configuration_is_explained(wrong: dict[str, Any], says: str, tmp_path: Path) -> None:
    file = write_config(tmp_path, FRONTEND | wrong)
    with pytest.raises(ConfigError) as found:
        FrontendConfig.load(file)
    assert found.value.detail.startswith(f"configuration {file}: {says}")


def test_lowercase_levels_and_numeric_strings_are_accepted(tmp_path: Path) -> None:
    values = MINIMAL | {"log_level": "debug", "scrub_mb_per_s": "7"}
    found = NodeConfig.load(write_config(tmp_path, values))
    assert (found.log_level, found.scrub_mb_per_s) == ("DEBUG", 7.0)
