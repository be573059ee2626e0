"""The systemd units of the Debian package: the playbooks' templates can be rendered without Ansible."""

import pytest

from scripts.debian import SERVICES, render_unit


@pytest.mark.parametrize("service", SERVICES)
def test_a_unit_runs_the_command_of_the_package(service):
    text = render_unit(service)
    assert f"\nExecStart=/usr/bin/raftfs {service} run --config /etc/raftfs/{service}.toml\n" in text
    assert "{" not in text


@pytest.mark.parametrize("service", SERVICES)
def test_only_the_node_can_open_its_data(service):
    assert ("\nInaccessiblePaths=-/var/lib/raftfs\n" in render_unit(service)) == (service != "node")
