"""``raftfs.Node`` reads the file of ``raftfs node run``, and ignores none of its settings."""

import inspect
import logging
import re
from pathlib import Path

import pytest

import raftfs
from raftfs import Node, NodeConfig, errors
from raftfs.embedded.node import ClientOptions
from tests.embedded.nodes import WAIT_S, application, configure

READ_THROUGH_PROPERTY = {"peer_listen": "peer_address"}


def write_file(folder: Path, extra: str = "") -> Path:
    (config,) = configure(folder)
    file = folder / "node.toml"
    file.write_text(f"""
        id = "n1"
        cluster_id = "app"
        data_dir = "{config.data_dir}"
        reserve_bytes = "1MiB"
        members = [{{id = "n1", url = "{config.me.url}", peer = "{config.me.peer}"}}]
        {extra}
    """)
    return file


def test_node_runs_from_a_file_with_its_log_level_and_warnings(tmp_path: Path, caplog) -> None:
    file = write_file(tmp_path, 'log_level = "info"\nformed_marker = "~/formed"')
    caplog.set_level(logging.WARNING)
    caplog.handler.setLevel(logging.NOTSET)
    with Node(str(file)) as node, node.client() as fs:
        fs.write("/a", b"a")
    assert "started member n1" in caplog.text
    assert "~/formed is used literally" in caplog.text
    assert not logging.getLogger("raftfs.server").isEnabledFor(logging.INFO)


@pytest.mark.parametrize(("extra", "is_logged"), [("", True), ('log_level = "ERROR"', False)])
async def test_log_level_defaults_to_that_of_the_application(tmp_path: Path, caplog, extra, is_logged) -> None:
    caplog.set_level(logging.INFO)
    async with Node(write_file(tmp_path, extra)):
        assert logging.getLogger("raftfs.audit").isEnabledFor(logging.INFO)
    assert ("started member n1" in caplog.text) == is_logged


def test_log_level_without_a_handler_is_reported(tmp_path: Path) -> None:
    config = NodeConfig.load(write_file(tmp_path, 'log_level = "DEBUG"'))
    with application(config, "with raftfs.Node(config): pass") as process:
        assert "log_level DEBUG has no effect" in process.communicate(timeout=WAIT_S)[1]


def test_no_setting_is_read_only_by_the_command() -> None:
    package = Path(raftfs.__file__).parent
    files = [*package.glob("server/**/*.py"), *package.glob("embedded/*.py")]
    read = {name for file in files for name in re.findall(r"config\.(\w+)", file.read_text(encoding="utf-8"))}
    ignored = {READ_THROUGH_PROPERTY.get(name, name) for name in NodeConfig.model_fields} - read
    assert not ignored, "apply these in raftfs.Node, or log that they have no effect there"


def test_client_options_are_those_of_the_client() -> None:
    parameters = inspect.signature(raftfs.Client).parameters
    assert ClientOptions.__annotations__.keys() == parameters.keys() - {"endpoints", "connection"}


def test_wrong_arguments_are_named(tmp_path: Path) -> None:
    file = write_file(tmp_path)
    with pytest.raises(TypeError, match=r"^config must be .* not dict$"):
        Node({"id": "n1"})
    with pytest.raises(TypeError, match=r"^path must"):
        NodeConfig.load(None)
    with pytest.raises(TypeError, match=r"^probe_delay_s must"):
        Node(file, probe_delay_s="1")
    with pytest.raises(TypeError, match=r"^timeout must"):
        Node(file).wait_ready("1")
    with pytest.raises(errors.ConfigError, match="id 'n2' is not among"):
        Node(file, id="n2")
    with pytest.raises(errors.ConfigError, match=r"cannot read configuration .*missing"):
        Node(tmp_path / "missing")
