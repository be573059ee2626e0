"""A phase of the deploy test: a separate cluster that the previous release's own playbooks have installed.

It runs on Debian's Python. One of its three members also has a frontend, an S3 gateway and backups. A fourth machine
has a private WebDAV gateway. The cluster has its own clients, and its own history.
"""

import asyncio
import json
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.deploy.harness import wheels
from tests.deploy.harness.controller import DEPLOY, AnsibleController, PlaybookResult
from tests.deploy.harness.fleet import DATA
from tests.deploy.harness.managed_cluster import ManagedCluster
from tests.deploy.scenario import checks
from tests.deploy.scenario.backup_phases import expect_output
from tests.deploy.scenario.runner import CheckFailed, DeployReport, PhaseRunner, PhaseSpec, Scenario, log_progress
from tests.deploy.scenario.upgrade_phases import expect_upgrade_order
from tests.support.next_release import NEXT_FORMAT
from tests.support.releases import PREVIOUS

_MEMBERS: Final = ("p1", "p2", "p3")
_MEMBER: Final = _MEMBERS[0]
_APPLICATION: Final = "p4"
_HOSTS_BY_GROUP: Final = {
    "raftfs_nodes": _MEMBERS,
    "raftfs_frontends": [_MEMBER],
    "raftfs_s3": [_MEMBER],
    "raftfs_backups": [_MEMBER],
    "raftfs_webdav": [_APPLICATION],
}
_DATA_DIR: Final = f"{DATA}/node"
_INSTALLED: Final = f"/etc/raftfs /etc/systemd/system/raftfs-* /opt/raftfs /var/backups/raftfs {_DATA_DIR}"
_HAS_NEW_FORMAT: Final = FORMAT_VERSION > PREVIOUS


async def upgrade_from_previous_release(trial: Scenario) -> None:
    """The manual's upgrade keeps the data, opens no address or file to anyone new, and says when it is irreversible."""
    await asyncio.to_thread(trial.fleet.boot, [*_MEMBERS, _APPLICATION])
    upgrade = _Upgrade(trial)
    steps = [
        PhaseSpec("install", "previous: installation with its own playbooks", _Upgrade.install_previous),
        PhaseSpec("upgrade", "previous: rolling upgrade", _Upgrade.upgrade_with_postponed_switch),
        PhaseSpec("downgrade", "previous: rollback, and upgrade again", _Upgrade.roll_back_and_forward),
        PhaseSpec("roles", "previous: the roles alone", _Upgrade.use_roles_alone),
        PhaseSpec("switch", "previous: switch of the data format", _Upgrade.complete_switch),
        PhaseSpec("downtime", "previous: upgrade with downtime", _Upgrade.upgrade_with_downtime, has_outage=True),
    ]
    report = await upgrade.run(steps)
    if not report.passed:
        raise CheckFailed(report.text())
    log_progress(f"previous: the history is linearizable; operations: {report.outcomes}")
    if _HAS_NEW_FORMAT:
        await upgrade.attempt_downgrade()
    await upgrade.check_sandbox()
    await upgrade.uninstall()
    for name in (*_MEMBERS, _APPLICATION):  # no later phase uses these machines, and CPU is scarce
        await asyncio.to_thread(trial.fleet.machines[name].cut_power)


class _Upgrade(PhaseRunner):
    """The steps of the phase, in order."""

    def __init__(self, trial: Scenario) -> None:
        super().__init__(trial.folder / "previous", DeployReport(trial.report.seed))
        self._fleet = trial.fleet
        (self._distant_wheel,) = (trial.folder / wheels.DISTANT_RELEASE).glob("raftfs-*.whl")
        self._site = ManagedCluster(trial.fleet, trial.wheels, self.folder, "previous", members=_MEMBERS)
        self._site.machine_names[_APPLICATION] = _APPLICATION
        self._site.variables["raftfs_data_dir"] = _DATA_DIR
        self._site.variables |= {f"raftfs_{server}_workers": 1 for server in ("frontend", "s3", "webdav")}
        self._hosts = {name: {"ansible_host": self._site.machine(name).address} for name in (*_MEMBERS, _APPLICATION)}
        self._hosts[_APPLICATION]["raftfs_address"] = "127.0.0.1"
        self._controllers: dict[Path, AnsibleController] = {}
        self._previous_deploy = trial.folder / wheels.PREVIOUS_SOURCE / "deploy"
        (wheel,) = self._previous_deploy.glob("wheels/raftfs-*.whl")
        self._previous = {
            "raftfs_wheel": str(wheel),
            "raftfs_wheelhouse": str(wheel.parent),
            "raftfs_python": "/usr/bin/python3",
        }
        self._previous_environments: dict[str, str] = {}

    async def install_previous(self) -> None:
        command = str(self._previous_deploy / "bin/raftfs")
        await self._play("site.yml", project=self._previous_deploy, raftfs_tls_command=command, **self._previous)
        await self._expect_python("/usr")
        self._previous_environments = await self._environments()
        async with self._site.connect() as client:
            await client.write("/file", b"from the previous release")
        await self.start_clients(self._site.cluster, self._site.connect)
        await self.wait_for_writes()

    async def upgrade_with_postponed_switch(self) -> None:
        listeners = await self._listeners()
        permissions = await self._permissions()
        dry_run = await self._play("rolling_upgrade.yml", "--check")
        expect_output(dry_run, "IRREVERSIBLE" if _HAS_NEW_FORMAT else "keeps data format")
        self._site.variables["raftfs_node_settings"]["auto_switch"] = False
        result = await self._roll()
        await self._expect_python("/opt/raftfs/python/*")
        for text in ("IRREVERSIBLE", "Could not match supplied host pattern"):
            if text in result.output:
                raise CheckFailed(f"the upgrade printed {text!r}")
        if (found := await self._listeners()) != listeners:
            raise CheckFailed(f"the machines listen on {found}, instead of {listeners}")
        for path, now in (await self._permissions()).items():
            if permissions.get(path, now) != now:
                raise CheckFailed(f"{path} had the permissions {permissions[path]}, and has {now}")

    async def roll_back_and_forward(self) -> None:
        """The manual's downgrade returns to the environments that the previous release's playbooks have built."""
        await self._roll(**self._previous)
        await self._expect_python("/usr")
        if (found := await self._environments()) != self._previous_environments:
            raise CheckFailed(f"the machines use {found}, instead of {self._previous_environments}")
        await self._roll()
        await self._expect_python("/opt/raftfs/python/*")

    async def use_roles_alone(self) -> None:
        """A site's play, whose ansible.cfg names none of the plugins, repairs a file of each role."""
        project = self.folder / "roles"
        project.mkdir()
        (project / "ansible.cfg").write_text(f"[defaults]\nroles_path = {DEPLOY}/roles\npipelining = True\n")
        files = {"raftfs_tls": "tls/node.key", "raftfs": "node.toml", "raftfs_frontend": "frontend.toml"}
        for role, file in files.items():
            play = {"hosts": _MEMBER, "gather_facts": False, "roles": [role]}
            (project / f"{role}.yml").write_text(json.dumps([play]))
            await self._site.run(_MEMBER, f"chmod 644 /etc/raftfs/{file}")
            result = await self._play(f"{role}.yml", project=project)
            await self._site.run(_MEMBER, f"test $(stat --format=%a /etc/raftfs/{file}) = 640")
            if result.changed_hosts != {_MEMBER: 1}:
                raise CheckFailed(f"the role {role} changed more than {file}: {result.changed_hosts}")

    async def complete_switch(self) -> None:
        """The same run makes the S3 gateway private, and finds a data directory that was created again."""
        if not await self._has_format(PREVIOUS):
            raise CheckFailed("the switch of the data format was not postponed")
        del self._site.variables["raftfs_node_settings"]["auto_switch"]
        self._hosts[_MEMBER]["raftfs_s3_listen"] = "127.0.0.1"
        await self._site.run(_APPLICATION, f"rmdir {_DATA_DIR} && mkdir {_DATA_DIR}")
        await self._site.run(_APPLICATION, f"echo {{}} > {_DATA_DIR}/node.json")
        result = await self._play("site.yml")
        if _HAS_NEW_FORMAT:
            expect_output(result, "IRREVERSIBLE")
        await self.wait_until("the new data format", lambda: self._has_format(FORMAT_VERSION))
        await self._fetch("https://127.0.0.1:7410/readyz")
        if (found := {one for one in (await self._listeners())[_MEMBER] if ":7410" in one}) != {"127.0.0.1:7410"}:
            raise CheckFailed(f"the S3 gateway listens on {found}")
        async with self._site.connect() as client:
            if await client.read("/file") != b"from the previous release":
                raise CheckFailed("the upgrade changed a file")

    async def upgrade_with_downtime(self) -> None:
        """The playbook stops all members only if it is asked to."""
        wheel = self._distant_wheel
        result = await self._play("rolling_upgrade.yml", must_fail=True, raftfs_wheel=str(wheel))
        checks.expect_rejected(result, "an impossible rolling upgrade", "raftfs_allow_downtime=true")
        await self.wait_for_writes()
        await self._play("rolling_upgrade.yml", raftfs_wheel=str(wheel), raftfs_allow_downtime=True)
        await self.wait_until("the distant data format", lambda: self._has_format(NEXT_FORMAT))
        await self.wait_for_writes()

    async def attempt_downgrade(self) -> None:
        result = await self._play("rolling_upgrade.yml", must_fail=True, **self._previous)
        checks.expect_rejected(result, "a downgrade after the switch", "a downgrade is impossible")

    async def check_sandbox(self) -> None:
        """Only the node sees its data, even on a disk that is mounted late. Backups and process metrics work."""
        site = self._site
        await site.run(_MEMBER, "systemctl start raftfs-backup")
        if "process_resident_memory_bytes" not in await self._fetch(f"{site.cluster.urls[_MEMBER]}/metrics"):
            raise CheckFailed("the node does not report its memory")
        await site.run(_MEMBER, _in_sandbox("node", f"test -e {_DATA_DIR}/node.json"))
        await self._expect_data_hidden()
        await site.run(_MEMBER, "systemctl stop raftfs-node")
        for name, mount in ((_MEMBER, DATA), (_APPLICATION, _DATA_DIR)):
            await site.run(name, f"mount -t tmpfs late {mount} && install -D /dev/null {_DATA_DIR}/node.json")
        await self._expect_data_hidden()

    async def uninstall(self) -> None:
        """The manual's procedure leaves the data, but no process, unit or firewall rule."""
        script = (DEPLOY / "examples/uninstall.sh").read_text()
        leftovers = "pgrep -u raftfs; find /etc /opt /usr/local/bin -name '*raftfs*'; nft list tables"
        for name in self._hosts:
            await self._site.run(name, f"{script}test -e {_DATA_DIR}/node.json")
            if found := await self._site.run(name, leftovers):
                raise CheckFailed(f"after the uninstallation, {name} still has {found}")

    async def _roll(self, **extra: Any) -> PlaybookResult:
        leader = await self.leader()
        result = await self._play("rolling_upgrade.yml", **extra)
        expect_upgrade_order(result, _MEMBERS, leader)
        await self.wait_for_writes()
        return result

    async def _expect_python(self, pattern: str) -> None:
        for name in _MEMBERS:
            if not fnmatch(found := await checks.node_python(self._site, name), pattern):
                raise CheckFailed(f"{name} runs on the Python in {found}, instead of {pattern}")

    async def _environments(self) -> dict[str, str]:
        """Return the path of each machine's active environment, and the time at which it was built."""
        command = "stat --format='%n %y' $(readlink /opt/raftfs/current)/wheel.sha256"
        return {name: await self._site.run(name, command) for name in self._hosts}

    async def _expect_data_hidden(self) -> None:
        for name, service in ((_MEMBER, "frontend"), (_MEMBER, "s3"), (_APPLICATION, "webdav")):
            await self._site.run(name, _in_sandbox(service, f"test ! -e {_DATA_DIR}/node.json"))

    async def _play(
        self, playbook: str, *options: str, project: Path = DEPLOY, must_fail: bool = False, **extra: Any
    ) -> PlaybookResult:
        if project not in self._controllers:
            logs = self.folder / f"playbooks/{len(self._controllers) + 1}"
            self._controllers[project] = AnsibleController(self._fleet, logs, project)
        groups = {group: {name: self._hosts[name] for name in names} for group, names in _HOSTS_BY_GROUP.items()}
        result = await self._controllers[project].play(
            playbook, groups, self._site.variables, *options, extra=extra, must_fail=must_fail
        )
        self._site.trust.refresh()
        return result

    async def _fetch(self, url: str) -> str:
        """Request a URL on the member's machine, with the node's certificate."""
        program = (
            "import ssl, urllib.request; context = ssl.create_default_context(cafile='ca.crt'); "
            "context.load_cert_chain('node.crt', 'node.key'); "
            f"print(urllib.request.urlopen('{url}', context=context).read())"
        )
        return await self._site.run(_MEMBER, f'cd /etc/raftfs/tls && python3 -c "{program}"')

    async def _has_format(self, format: int) -> bool:
        async with self._site.connect() as client:
            return (await client.admin.cluster.status()).format == format

    async def _listeners(self) -> dict[str, set[str]]:
        command = "ss --no-header --listening --tcp --numeric | awk '{print $4}'"
        return {name: set((await self._site.run(name, command)).split()) for name in self._hosts}

    async def _permissions(self) -> dict[str, str]:
        """Return the mode, owner and group of the installed files, by HOST:PATH."""
        found = {}
        for name in self._hosts:
            command = f"find {_INSTALLED} -maxdepth 2 -printf '{name}:%p %m %u:%g\\n' | grep ."
            found |= dict(line.split(maxsplit=1) for line in (await self._site.run(name, command)).splitlines())
        return found


def _in_sandbox(service: str, command: str) -> str:
    return f"nsenter --mount --target $(systemctl show --property=MainPID --value raftfs-{service}) {command}"
