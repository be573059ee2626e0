"""The example configurations are valid and consistent with each other, and every playbook variable is documented."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs.common.net.addresses import is_loopback
from raftfs.config import FrontendConfig, NodeConfig
from tests.support.repository import ROOT

DEPLOY = ROOT / "deploy"
EXAMPLE = DEPLOY / "example-3"
NODES = sorted(EXAMPLE.glob("n?.toml"))


def test_each_member_has_a_file_and_all_have_the_same_members() -> None:
    configs = [NodeConfig.load(path) for path in NODES]
    assert [config.id for config in configs] == [path.stem for path in NODES] == ["n1", "n2", "n3"]
    assert all(config.members == configs[0].members for config in configs)
    assert all(config.cluster_id == configs[0].cluster_id for config in configs)


@pytest.mark.parametrize("path", NODES, ids=lambda path: path.stem)
def test_members_use_tls_on_non_loopback_addresses(path: Path) -> None:
    config = NodeConfig.load(path)
    assert not is_loopback(config.peer_address)
    assert config.peer_tls is not None
    assert config.peer_tls.cert.stem == config.id


def test_the_frontend_knows_every_member() -> None:
    frontend = FrontendConfig.load(EXAMPLE / "frontend.toml")
    assert frontend.nodes == [member.url for member in NodeConfig.load(NODES[0]).members]


def test_every_configurable_variable_is_documented() -> None:
    specs = [yaml.safe_load(path.read_text()) for path in DEPLOY.glob("roles/*/meta/argument_specs.yml")]
    explained = {name for spec in specs for entry in spec["argument_specs"].values() for name in entry["options"]}
    defaults = [yaml.safe_load(path.read_text()) for path in DEPLOY.glob("roles/*/defaults/main.yml")]
    texts = [path.read_text() for path in (*DEPLOY.glob("*.yml"), *(ROOT / "docs").rglob("*.md"))]
    named = {name for text in texts for name in re.findall(r"-e (raftfs_\w+)=", text)}
    assert len(named) > 5
    assert named | {name for file in defaults for name in file} <= explained


def test_standby_example_refers_to_the_source_example() -> None:
    def read(name: str, file: str) -> Any:
        return yaml.safe_load((DEPLOY / "inventories" / name / file).read_text())

    first, second = (read(name, "group_vars/all.yml") for name in ("example-3", "example-second-site"))
    members = read("example-3", "hosts.yml")["all"]["children"]["raftfs_nodes"]["hosts"].values()
    assert second["raftfs_other_urls"] == [f"https://{member['ansible_host']}:7401" for member in members]
    assert second["raftfs_cluster_id"] != first["raftfs_cluster_id"]
    assert second["raftfs_wheel"] == first["raftfs_wheel"]
