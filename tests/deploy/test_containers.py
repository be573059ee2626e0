"""Static checks of the container files, without an engine: everything that they refer to exists and is consistent."""

import asyncio
import json
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs.common.net.addresses import split_address
from raftfs.config import FrontendConfig, MemberConfig, NodeConfig
from raftfs.server.node import Node
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.process import container
from raftfs_cli.provisioning.apply_file import load_apply_file
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address
from tests.support.repository import ROOT

CONTAINERS_DIR = ROOT / "deploy" / "containers"
CONTAINERFILE = (CONTAINERS_DIR / "Containerfile").read_text()
COMPOSE: dict[str, Any] = yaml.safe_load((CONTAINERS_DIR / "compose.yaml").read_text())
NODES = ["n1", "n2", "n3"]


def read_only_mounts(service: str) -> dict[str, str]:
    """Return a service's read-only mounts, as a map from target to source."""
    volumes = [volume.split(":") for volume in COMPOSE["services"][service]["volumes"]]
    return {parts[1]: parts[0] for parts in volumes if parts[-1] == "ro"}


def config_path(service: str) -> Path:
    [source] = [source for target, source in read_only_mounts(service).items() if target.endswith(".toml")]
    return CONTAINERS_DIR / source


def test_each_node_has_its_own_service_volume_and_configuration() -> None:
    configs = [NodeConfig.load(config_path(name)) for name in NODES]
    assert [values.id for values in configs] == NODES == sorted(COMPOSE["volumes"])
    for values in configs:
        assert values.members == configs[0].members
        assert not values.insecure
        assert f"{values.id}:{values.data_dir}" in COMPOSE["services"][values.id]["volumes"]
        for member in values.members:  # a service's name is its host name
            assert split_address(member.peer) == (member.id, split_address(values.peer_address)[1])
            assert member.url == f"https://{member.id}:{split_address(values.client_address)[1]}"


def test_the_frontend_knows_every_node() -> None:
    frontend, node = FrontendConfig.load(config_path("frontend")), NodeConfig.load(config_path("n1"))
    assert frontend.nodes == [member.url for member in node.members]
    assert not frontend.insecure


@pytest.mark.parametrize("service", [*NODES, "frontend"])
def test_every_file_that_a_configuration_names_is_mounted(service: str) -> None:
    values = tomllib.loads(config_path(service).read_text())
    named = {path for name, table in values.items() if name.endswith("tls") for path in table.values()}
    mounted = read_only_mounts(service)
    assert named
    assert named <= set(mounted)
    # ... from what docs/operations/containers.md creates
    assert {mounted[path] for path in named} <= {
        f"./certs/{name}" for name in ("ca.crt", f"{service}.crt", f"{service}.key")
    }
    assert COMPOSE["services"][service]["environment"]["RAFTFS_CA"] in mounted


@pytest.mark.parametrize("service", [*NODES, "frontend"])
def test_health_check_uses_the_listening_port(service: str) -> None:
    values = tomllib.loads(config_path(service).read_text())
    listen = values.get("listen") or values["client_listen"]
    url = COMPOSE["services"][service]["environment"]["RAFTFS_HEALTH_URL"]
    assert url == f"https://localhost:{split_address(listen)[1]}/livez"


def test_s3_service_mounts_the_files_that_its_command_needs() -> None:
    service, mounted = COMPOSE["services"]["s3"], read_only_mounts("s3")
    words = dict(word.removeprefix("--").split("=", 1) for word in service["command"][2:])
    assert {words["tls-cert"], words["tls-key"], words["token"].removeprefix("@")} <= set(mounted)
    assert service["environment"]["RAFTFS_CA"] in mounted
    assert service["environment"]["RAFTFS_HEALTH_URL"] == f"https://localhost:{split_address(words['listen'])[1]}/livez"
    assert (
        words["endpoint"] == f"https://frontend:{split_address(FrontendConfig.load(config_path('frontend')).listen)[1]}"
    )
    run = [*service["command"], "--help"]
    assert subprocess.run([*raftfs_command(), *run], capture_output=True, check=False).returncode == 0


def test_apply_service_has_a_valid_file(monkeypatch: pytest.MonkeyPatch) -> None:
    service = COMPOSE["services"]["apply"]
    for name in service["environment"]:
        monkeypatch.setenv(name, "a value of this variable")
    assert load_apply_file(CONTAINERS_DIR / read_only_mounts("apply")[service["command"][1]]).keys


@pytest.mark.parametrize(
    ("variables", "has_node_config", "command", "url"),
    [
        ({}, True, "node", ":7401/livez"),
        ({}, False, "serve", ":7401/livez"),  # only a container with its own command runs without both
        ({"RAFTFS_S3_KEY": "app"}, True, "node", ":7401/livez"),
        ({"RAFTFS_S3_KEY": "app"}, False, "serve", ":7410/readyz"),
        ({"RAFTFS_APPLY": "store.toml"}, False, "serve", ":7410/readyz"),
        ({"RAFTFS_NODE_CONFIG": container.NODE_CONFIG}, True, "serve", ":7410/readyz"),
        ({"RAFTFS_S3_KEY": "app", "RAFTFS_HEALTH_URL": "http://127.0.0.1:9000/a"}, False, "serve", ":9000/a"),
    ],
)
def test_configuration_selects_the_default_command_and_the_health_url(
    variables: dict[str, str], has_node_config: bool, command: str, url: str
) -> None:
    variables = dict(re.findall(r"(RAFTFS_HEALTH_URL)=(\S+)", CONTAINERFILE)) | variables
    assert container.default_command(variables, has_node_config=has_node_config)[0] == command
    assert container.health_url(variables, has_node_config=has_node_config) == f"http://127.0.0.1{url}"


def test_image_copies_exactly_the_files_that_a_wheel_needs() -> None:
    copied = {word for line in re.findall(r"^COPY (?!--from)(.+)$", CONTAINERFILE, re.M) for word in line.split()[:-1]}
    assert all((ROOT / name).exists() for name in copied)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    metadata = {"pyproject.toml", project["project"]["readme"], *project["project"]["license-files"]}
    assert copied == {*metadata, *wheel, "deploy/roles/raftfs/files/constraints.txt"}
    included = {line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    assert included == copied


def test_no_container_runs_as_root() -> None:
    users = re.findall(r"^USER (.+)$", CONTAINERFILE, re.M)
    assert users == ["7400:7400"]
    assert all(service["cap_drop"] == ["ALL"] and service["read_only"] for service in COMPOSE["services"].values())


def test_every_server_has_a_temporary_directory_on_disk() -> None:
    single = yaml.safe_load((CONTAINERS_DIR / "compose.single.yaml").read_text())
    services = COMPOSE["services"] | single["services"]
    assert [name for name, service in services.items() if "/var/tmp" not in service["volumes"]] == ["apply"]


def health_check_passes(url: str) -> bool:
    [words] = re.findall(r"^HEALTHCHECK .*\\\n\s+CMD (\[.+\])$", CONTAINERFILE, re.M)
    command = json.loads(words)
    assert command[0] == "python"
    environment = {key: value for key, value in raftfs_environment().items() if key != "RAFTFS_CA"}
    environment |= {"RAFTFS_HEALTH_URL": url, "PATH": os.environ["PATH"]}
    done = subprocess.run([sys.executable, *command[1:]], env=environment, capture_output=True, timeout=60, check=False)
    return done.returncode == 0


async def test_health_check_passes_only_while_the_node_responds(tmp_path: Path) -> None:
    url = f"http://{free_address()}"
    member = MemberConfig(id="n1", peer=free_address(), url=url)
    async with Node(
        NodeConfig(
            id="n1", cluster_id="c", data_dir=tmp_path / "data", reserve_bytes=SMALL_RESERVE_BYTES, members=[member]
        )
    ):
        assert await asyncio.to_thread(health_check_passes, f"{url}/livez")
        assert not await asyncio.to_thread(health_check_passes, f"{url}/nothing-here")
    assert not health_check_passes(f"{url}/livez")
