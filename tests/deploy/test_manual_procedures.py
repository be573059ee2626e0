"""The manual installation and the exchange of a witness's data node, with the commands and files of their pages."""

import re
import shutil
from collections.abc import Iterator
from contextlib import closing

import pytest

from scripts.debian import render_unit
from tests.deploy.harness import package
from tests.deploy.harness.fleet import Fleet, FleetMachine, remove_leftovers
from tests.docs.conftest import code_blocks
from tests.support.included_files import read_with_includes
from tests.support.repository import ROOT

INSTALLATION = "operations/first-cluster.md"
WITNESS = "operations/witness.md"
MACHINE_BY_ADDRESS = {"10.0.0.1": "n1", "10.0.0.2": "n2", "10.0.0.3": "n3", "10.0.0.4": "n4", "10.0.0.10": "n1"}
FIRST_MEMBERS = ("n1", "n2", "n3")


def blocks_of(page: str, heading: str) -> list[str]:
    """Return the code blocks between a heading and the next one."""
    text = read_with_includes(ROOT / "docs" / page)
    section = text.split(f"# {heading}\n")[1]
    section = re.split(r"^##+ ", section, flags=re.MULTILINE)[0]
    return [block.text for block in code_blocks(section)]


class Operator:
    """Follows the manual on a fleet, whose addresses replace the documented ones."""

    def __init__(self, fleet: Fleet) -> None:
        self.machines = fleet.machines
        self._exports: list[str] = []

    def type(self, name: str, block: str) -> str:
        """Run the commands of a console block on a machine, and return their output. Exported variables persist."""
        lines = [line.removeprefix("$ ") for line in block.splitlines() if line.startswith(("$ ", "  "))]
        script = "\n".join(["set -e", "cd /srv", *self._exports, *lines])
        self._exports += [line for line in lines if line.startswith("export ")]
        machine = self.machines[name]
        done = machine.run(self._with_real_addresses(script), check=False, timeout_s=300)
        assert done.returncode == 0, f"{block}\n{done.stderr}\n{machine.journal()}"
        return done.stdout

    def write(self, name: str, path: str, text: str) -> None:
        (self.machines[name].root / path.lstrip("/")).write_text(self._with_real_addresses(text))

    def copy_certificate(self, name: str, certificate: str) -> None:
        for file in ("ca.crt", f"{certificate}.crt", f"{certificate}.key"):
            shutil.copy(self.machines["n1"].root / "srv/certs" / file, self.machines[name].root / "etc/raftfs")

    def _with_real_addresses(self, text: str) -> str:
        return re.sub(r"10\.0\.0\.\d+", lambda found: self.machines[MACHINE_BY_ADDRESS[found[0]]].address, text)


@pytest.fixture
def four_machines() -> Iterator[Fleet]:
    remove_leftovers()
    with closing(Fleet([*FIRST_MEMBERS, "n4"])) as fleet:
        fleet.boot(fleet.machines)
        yield fleet


@pytest.mark.deep
def test_cluster_is_installed_manually_and_exchanges_a_data_node(four_machines, tmp_path):
    operator = Operator(four_machines)
    built, _ = package.build(tmp_path)
    create_user, unit = blocks_of(INSTALLATION, "systemd unit")
    operator.type("n3", create_user)
    for machine in operator.machines.values():
        package.install(machine, built)
    # The others run the package's unit.
    operator.write("n3", "/etc/systemd/system/raftfs-node.service", unit)

    install_cluster(operator)
    assert unit_file_of(operator.machines["n3"]) == "/etc/systemd/system/raftfs-node.service"
    operator.type("n3", "$ systemctl reload raftfs-node")
    assert "cannot use the system call" not in operator.machines["n3"].journal()

    (name_witness,) = blocks_of(WITNESS, "Set up a witness")
    operator.type("n1", name_witness)
    operator.type("n1", "$ head -c 9000000 /dev/urandom > large\n$ raftfs put large /large")
    start_fourth_node(operator)
    (exchange,) = blocks_of(WITNESS, "Exchange a working data node")
    operator.type("n1", exchange)

    # The witness has no large files, so only the new member can serve this one.
    for name in ("n1", "n2"):
        operator.type(name, "$ systemctl stop raftfs-node")
    operator.type("n1", "$ raftfs --endpoint https://10.0.0.4:7401 get /large copy\n$ cmp large copy")


def install_cluster(operator: Operator) -> None:
    (create_certificates,) = blocks_of("operations/certificates.md", "Manual setup")
    node_config, start_node, create_token, frontend_config = blocks_of(INSTALLATION, "Manual installation")
    operator.type("n1", create_certificates)
    for name in FIRST_MEMBERS:
        operator.copy_certificate(name, name)
        operator.write(name, "/etc/raftfs/node.toml", config_for(name, node_config))
        operator.type(name, start_node)
    operator.type("n1", create_token)

    operator.copy_certificate("n1", "frontend")
    operator.write("n1", "/etc/raftfs/frontend.toml", frontend_config)
    operator.type("n1", start_node.replace("raftfs-node", "raftfs-frontend"))
    operator.type("n1", "$ echo hello | raftfs --endpoint https://10.0.0.10:7400 put - /hello.txt")
    assert operator.type("n1", "$ raftfs cat /hello.txt") == "hello\n"


def start_fourth_node(operator: Operator) -> None:
    """As docs/operations/members.md says, its configuration lists all members, including itself."""
    node_config, start_node, *_ = blocks_of(INSTALLATION, "Manual installation")
    member = '[[members]]\nid = "n4"\npeer = "10.0.0.4:7411"\nurl = "https://10.0.0.4:7401"\n'
    config = config_for("n4", node_config) + member
    operator.type("n1", "$ raftfs certs issue certs n4 --host 10.0.0.4")
    operator.copy_certificate("n4", "n4")
    operator.write("n4", "/etc/raftfs/node.toml", config)
    operator.type("n4", start_node)


def config_for(name: str, config_of_n1: str) -> str:
    config = config_of_n1.replace('id = "n1"', f'id = "{name}"', 1)
    return config.replace("/etc/raftfs/n1.", f"/etc/raftfs/{name}.")


def unit_file_of(machine: FleetMachine) -> str:
    return machine.run("systemctl show --property=FragmentPath --value raftfs-node").stdout.strip()


def test_documented_unit_is_that_of_the_package() -> None:
    """After a change of the role's template, write the new result to deploy/examples/systemd/raftfs-node.service."""
    _, unit = blocks_of(INSTALLATION, "systemd unit")
    assert unit == render_unit("node")
