"""The Debian package on three machines: install a cluster from its example files, upgrade, remove."""

import asyncio
import shutil

import pytest

import raftfs
from tests.deploy.harness import package, wheels
from tests.deploy.harness.fleet import DATA
from tests.deploy.harness.managed_cluster import ManagedCluster
from tests.deploy.machines import NODES
from tests.deploy.scenario import python_checks
from tests.docs.conftest import code_blocks
from tests.support.included_files import read_with_includes

pytestmark = pytest.mark.deep

SMOKE_TEST = """su --login admin -c '
set -e
raftfs dev up --detach
echo hello | raftfs put - /hello.txt
raftfs cat /hello.txt
raftfs dev down'"""
FRONTEND = "n1"
SHOW_STATE = "systemctl show --property=ActiveState,MainPID raftfs-node"
POLICY = "/usr/sbin/policy-rc.d"
HELP_FILES = {
    "/usr/share/doc/raftfs/changelog.gz",
    "/usr/share/man/man1/raftfs.1.gz",
    "/usr/share/bash-completion/completions/raftfs",
    "/usr/share/zsh/vendor-completions/_raftfs",
    "/usr/share/fish/vendor_completions.d/raftfs.fish",
}


def test_cluster_is_installed_upgraded_and_removed_with_the_package(fleet, tmp_path):
    first, newer = package.build(tmp_path)
    fleet.boot(NODES)
    machines = {name: fleet.machines[name] for name in NODES}
    for machine in machines.values():
        package.install(machine, first)
        assert machine.run("raftfs --version").stdout == f"raftfs {raftfs.__version__}\n"
    assert "\nhello\n" in machines["n1"].run(SMOKE_TEST).stdout
    assert set(machines["n1"].run("dpkg --listfiles raftfs").stdout.split()) >= HELP_FILES

    configure(machines)
    for machine in machines.values():
        machine.run("systemctl enable --now raftfs-node")
    machines[FRONTEND].run("systemctl enable --now raftfs-frontend")
    as_n1 = "--ca /etc/raftfs/ca.crt --cert /etc/raftfs/n1.crt --key /etc/raftfs/n1.key"
    member, frontend = (f"raftfs --endpoint https://{machines['n1'].address}:{port} {as_n1}" for port in (7401, 7400))
    machines["n1"].run(f"{member} token create me admin:/ > me.token && chmod 600 me.token")
    machines["n1"].run(f"echo kept | {frontend} --token @me.token put - /kept.txt")
    without_ca = f"raftfs --endpoint https://{machines['n1'].address}:7400 --token @me.token"
    python_checks.check_host_cas(machines["n1"], without_ca, "/etc/raftfs/ca.crt")
    python_checks.check_line_editing(fleet, machines["n1"], without_ca, "/etc/raftfs/ca.crt")

    machines["n3"].run("systemctl stop raftfs-node")
    for machine in machines.values():
        before = machine.run(SHOW_STATE).stdout
        package.install(machine, newer)
        assert machine.run("raftfs --version").stdout == f"raftfs {package.NEXT_VERSION}\n"
        after = machine.run(SHOW_STATE).stdout
        if machine.name == "n3":
            assert after == before  # it was stopped, and is not started
        else:
            assert after != before
            assert "ActiveState=active" in after
    machines["n3"].run("systemctl start raftfs-node")
    machines["n1"].run(f"{member} cluster wait")

    check_restart_policy(machines["n3"], newer)
    machines["n1"].run(f"{member} cluster wait")

    for word in ("remove", "purge"):
        assert (
            f"the data in {DATA} and the configuration in /etc/raftfs were kept"
            in machines["n2"].run(f"apt-get {word} --yes raftfs 2>&1").stdout
        )
    machines["n2"].run(f"test -e {DATA}/node.json && test -e /etc/raftfs/node.toml && ! systemctl cat raftfs-node")
    machines["n2"].run("! command -v raftfs && ! test -L /sbin/umount.fuse.raftfs && ! test -e /usr/lib/raftfs")
    machines["n1"].run(f"{frontend} --token @me.token cat /kept.txt | grep kept")

    package.install(machines["n2"], newer)
    machines["n2"].run("systemctl enable --now raftfs-node")
    machines["n1"].run(f"{member} cluster wait")


def test_package_does_not_interfere_with_the_playbooks(fleet, tmp_path):
    """On a machine that the playbooks manage, the package changes nothing, and the playbooks find nothing to do."""
    first, newer = package.build(tmp_path)
    fleet.boot(["n1"])
    machine = fleet.machines["n1"]
    built_wheels = wheels.build(tmp_path / "wheels", for_upgrades=False)
    site = ManagedCluster(fleet, built_wheels, tmp_path, "files", members=["n1"])
    asyncio.run(site.play("site.yml"))
    probe = "pgrep --list-full --exact raftfs && command -v raftfs"
    before = machine.run(probe).stdout

    for built in (first, newer):
        package.install(machine, built)
        assert machine.run(probe).stdout == before
    assert not asyncio.run(site.play("site.yml")).changed_hosts
    machine.run("apt-get purge --yes raftfs")
    assert machine.run(probe).stdout == before


def test_single_server_runs_with_the_unit_of_the_production_page(fleet, tmp_path):
    first, _ = package.build(tmp_path)
    fleet.boot(["n1"])
    machine = fleet.machines["n1"]
    package.install(machine, first)
    page = read_with_includes(wheels.ROOT / "docs/getting-started/production.md")
    variables, drop_in = (block.text for block in code_blocks(page) if block.language == "ini")
    (machine.root / "etc/raftfs/serve.env").write_text(variables.replace("SECRET=", "SECRET=0123456789abcdef"))
    drop_ins = machine.root / "etc/systemd/system/raftfs-node.service.d"
    drop_ins.mkdir()
    (drop_ins / "single-server.conf").write_text(drop_in)
    as_root = "raftfs --token @/var/lib/raftfs/store/token"

    machine.run("chmod 600 /etc/raftfs/serve.env && systemctl enable --now raftfs-node")
    machine.run(f"{as_root} cluster status && echo kept | {as_root} put - /uploads/kept.txt")
    machine.run("systemctl reload raftfs-node && systemctl stop raftfs-node")
    assert machine.run("systemctl show --property=Result --value raftfs-node").stdout == "success\n"

    machine.cut_power()
    fleet.boot(["n1"])
    assert machine.run(f"{as_root} --timeout 60 cat /uploads/kept.txt").stdout == "kept\n"


def check_restart_policy(machine, built):
    """policy-rc.d can forbid the restart. Without it, a running service is restarted even if it is disabled."""
    (machine.root / "srv/again.deb").write_bytes(built.read_bytes())
    before = machine.run(SHOW_STATE).stdout
    machine.run(f"printf '#!/bin/sh\\nexit 101\\n' > {POLICY} && chmod 755 {POLICY}")
    machine.run("dpkg --install /srv/again.deb 2>&1", timeout_s=300)
    assert machine.run(SHOW_STATE).stdout == before

    machine.run(f"rm {POLICY} && systemctl disable raftfs-node")
    machine.run("dpkg --install /srv/again.deb 2>&1", timeout_s=300)
    after = machine.run(SHOW_STATE).stdout
    assert after != before
    assert "ActiveState=active" in after
    assert machine.run("systemctl show --property=UnitFileState --value raftfs-node").stdout == "disabled\n"


def configure(machines):
    """Install the certificates and the example configuration of the package."""
    names = {"n1": "n1", "n2": "n2", "n3": "n3", "frontend": FRONTEND}
    issue = [f"raftfs certs issue certs {name} --host {machines[at].address}" for name, at in names.items()]
    machines["n1"].run("\n".join(["set -e", "cd /srv", "raftfs certs ca certs", *issue]))
    certificates = machines["n1"].root / "srv/certs"
    for name, at in names.items():
        etc = machines[at].root / "etc/raftfs"
        for file in ("ca.crt", f"{name}.crt", f"{name}.key"):
            shutil.copy(certificates / file, etc)
        text = (machines[at].root / f"usr/share/doc/raftfs/examples/{name}.toml").read_text()
        for number in (1, 2, 3):
            text = text.replace(f"10.0.0.{number}:", f"{machines[f'n{number}'].address}:")
        text = text.replace("10.0.0.10:", f"{machines[FRONTEND].address}:")
        (etc / f"{'frontend' if name == 'frontend' else 'node'}.toml").write_text(text)
        machines[at].run("chown raftfs /etc/raftfs/*.key")
