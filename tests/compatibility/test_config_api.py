"""Programs can build, copy and serialize the models of ``raftfs.config``."""

import json
import pickle
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel, ValidationError

from raftfs.config import ClientTLS, MemberConfig, NodeConfig, RaftTimes

MEMBER: dict[str, Any] = {"id": "n1", "peer": "127.0.0.1:7501", "url": "https://127.0.0.1:7401"}
KEYS: dict[str, Any] = {
    "id": "n1",
    "cluster_id": "c",
    "data_dir": "d",
    "members": [MEMBER],
    "times": {"heartbeat_ms": "60"},
    "client_tls": {"cert": "c", "key": "k", "ca": "a"},
    "auth": {"root_tokens": [64 * "a"]},
}


def test_strings_and_dicts_are_converted() -> None:
    config = NodeConfig(**KEYS)
    assert (config.data_dir, config.me, config.times.heartbeat_ms) == (Path("d"), MemberConfig(**MEMBER), 60)
    assert (config.client_address, config.peer_address) == ("127.0.0.1:7401", "127.0.0.1:7501")


def test_tables_accept_positional_arguments() -> None:
    assert MemberConfig("n1", MEMBER["peer"], url=MEMBER["url"]) == MemberConfig(**MEMBER)
    assert ClientTLS("c", "k", "a", True) == ClientTLS(cert="c", key="k", ca="a", require_client_cert=True)
    with pytest.raises(TypeError, match="too many positional arguments"):
        RaftTimes(50, 400, 800, 1)
    with pytest.raises(TypeError, match="multiple values"):
        RaftTimes(50, heartbeat_ms=60)


def test_invalid_value_raises_a_validation_error_that_is_a_value_error() -> None:
    with pytest.raises(ValueError, match="request_deadline_s: must be greater than 0") as raised:
        NodeConfig(**KEYS, request_deadline_s=0)
    assert isinstance(raised.value, ValidationError)


def test_validation_error_does_not_show_a_token() -> None:
    with pytest.raises(ValidationError) as raised:
        NodeConfig(**KEYS | {"auth": {"root_tokens": ["not-a-hash"]}})
    assert "not-a-hash" not in raised.exconly()


def test_models_are_immutable_values() -> None:
    config = NodeConfig(**KEYS)
    assert pickle.loads(pickle.dumps(config)) == config != NodeConfig(**KEYS, verify="once")
    assert len({RaftTimes(), RaftTimes(heartbeat_ms=50), config.times, config.me, MemberConfig(**MEMBER)}) == 3
    with pytest.raises(ValidationError, match="frozen"):
        config.id = "n2"


def test_dumps_can_be_read_back() -> None:
    config = NodeConfig(**KEYS)
    dump = config.model_dump()
    assert (dump["members"], dump["data_dir"]) == ([MEMBER], Path("d"))
    assert NodeConfig(**dump) == config
    assert NodeConfig(**json.loads(json.dumps(config.model_dump(mode="json")))) == config
    assert NodeConfig.model_validate_json(config.model_dump_json()) == config


def test_model_copy_converts_and_validates_the_update() -> None:
    config = NodeConfig(**KEYS)
    assert config.model_copy(update={"data_dir": "e"}) == NodeConfig(**KEYS | {"data_dir": Path("e")})
    assert config.model_copy(deep=True).me is not config.me
    with pytest.raises(ValidationError, match="is not loopback"):
        config.model_copy(update={"peer_listen": "0.0.0.0:7501"})


def test_node_config_can_be_a_field_of_another_model() -> None:
    class Application(BaseModel):
        store: NodeConfig

    application = Application(store=KEYS)
    assert application == Application(store=NodeConfig(**KEYS))
    assert Application.model_validate_json(application.model_dump_json()) == application
    with pytest.raises(ValidationError) as raised:
        Application(store=KEYS | {"times": {"heartbeat_ms": 4}})
    assert [error["loc"] for error in raised.value.errors()] == [("store", "times", "heartbeat_ms")]
