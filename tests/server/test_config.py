"""Server configuration: msgspec parses it at startup, and pydantic explains validation errors."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
import tomli_w

from raftfs.config import NodeConfig, checked
from raftfs.errors import ConfigError
from raftfs.settings import FrontendSettings, MemberConfig, NodeSettings, Table

MEMBER = {"id": "n1", "peer": "127.0.0.1:7501", "url": "http://127.0.0.1:7401"}
MINIMAL: dict[str, Any] = {"id": "n1", "cluster_id": "c", "data_dir": "d", "members": [MEMBER]}
FRONTEND: dict[str, Any] = {"listen": "127.0.0.1:7400", "nodes": ["http://127.0.0.1:7401"]}
FILES = {"cert": "c", "key": "k", "ca": "a"}
FULL = MINIMAL | {
    "members": [MEMBER | {"url": "https://127.0.0.1:7401"}], "peer_tls": FILES, "client_tls": FILES,
    "auth": {"root_tokens": [64 * "a"]}, "times": {"heartbeat_ms": 60}, "scrub_mb_per_s": 3, "verify": "once",
    "log_level": "ERROR",
}  # fmt: skip


def write_config(tmp_path: Path, values: dict[str, Any]) -> Path:
    file = tmp_path / "raftfs.toml"
    file.write_text(tomli_w.dumps(values))
    return file


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (NodeSettings, MINIMAL), (NodeSettings, FULL), (FrontendSettings, FRONTEND),
        (FrontendSettings, FRONTEND | {"listen": "0.0.0.0:7400", "tls": FILES, "nodes_tls": FILES}),
    ],
)  # fmt: skip
def test_msgspec_and_pydantic_read_the_same(kind: type[Table], values: dict[str, Any]) -> None:
    quick = msgspec.convert(values, kind, dec_hook=lambda kind, value: kind(value))
    assert quick == checked(kind, values, ValueError)


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        ({"id": "n2"}, "id 'n2' is not among the members"),
        ({"cluster_id": "c\n"}, "cluster_id: must be 1 to 63 letters, digits"),
        ({"member": 1}, "member: unknown field; did you mean members?"),
        ({"members": []}, "members: must have at least 1 item"),
        ({"public_url": "ftp://x"}, "public_url 'ftp://x' is not a URL"),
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
        NodeSettings.load(file)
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
        FrontendSettings.load(file)
    assert found.value.detail.startswith(f"configuration {file}: {says}")


def test_lowercase_levels_and_numeric_strings_are_accepted(tmp_path: Path) -> None:
    values = MINIMAL | {"log_level": "debug", "scrub_mb_per_s": "7"}
    found = NodeSettings.load(write_config(tmp_path, values))
    assert (found.log_level, found.scrub_mb_per_s) == ("DEBUG", 7.0)


def test_node_config_converts_strings_and_dicts() -> None:
    config = NodeConfig(**MINIMAL, times={"heartbeat_ms": 60})
    assert (config.data_dir, config.members, config.times.heartbeat_ms) == (Path("d"), [MemberConfig(**MEMBER)], 60)
    assert config.client_address == "127.0.0.1:7401"
    with pytest.raises(ValueError, match="request_deadline_s: must be greater than 0"):
        NodeConfig(**MINIMAL, request_deadline_s=0)


def test_node_config_supports_model_dump_and_model_copy() -> None:
    config = NodeConfig(**FULL)
    assert NodeConfig(**config.model_dump()) == config
    assert config.model_dump()["members"] == FULL["members"]
    other = config.model_copy(update={"data_dir": "e"})
    assert (other.data_dir, other.members, config.data_dir) == (Path("e"), config.members, Path("d"))
    with pytest.raises(ValueError, match="is not among the members"):
        config.model_copy(update={"id": "n9"})
