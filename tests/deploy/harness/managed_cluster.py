"""A cluster from its administrator's point of view: an inventory, a directory of certificates, and playbooks."""

import asyncio
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from raftfs import AsyncClient
from tests.deploy.harness.controller import DEPLOY, AnsibleController, KillPoint, PlaybookResult
from tests.deploy.harness.fleet import DATA, Fleet, FleetMachine
from tests.deploy.harness.trusted_cas import TrustedCAs
from tests.deploy.harness.wheels import Wheels
from tests.deploy.machines import Groups
from tests.deploy.scenario.traffic import ClusterEndpoints

CLIENT_PORT: Final = 7401
FRONTEND_PORT: Final = 7400
SETTLE_S_MAX: Final = 120.0
PROMETHEUS_DIR: Final = "/srv"
APP_SECRET: Final = "secret-from-the-vault"
APPLY_VARIABLES: Final = {
    "raftfs_apply_file": str(DEPLOY / "inventories/example-store.toml"),
    "raftfs_apply_secrets": {"APP_SECRET": APP_SECRET},
}
WORKERS: Final = 2
WORKER_VARIABLES: Final = {f"raftfs_{server}_workers": WORKERS for server in ("frontend", "s3", "webdav")}


class CheckFailed(Exception):
    """A phase of the deploy test found an unexpected state."""


class ManagedCluster:
    """A cluster that the playbooks manage. ``machine_names`` maps each host to its machine: a member keeps the name of
    its first machine when that machine is replaced. ``variables`` apply to all hosts, and may be changed."""

    def __init__(
        self,
        fleet: Fleet,
        wheels: Wheels,
        folder: Path,
        cluster_id: str,
        *,
        members: Iterable[str],
        frontends: Iterable[str] = (),
        backups: Iterable[str] = (),
        pki: Path | None = None,
        replicators: Iterable[str] = (),
    ) -> None:
        self.fleet, self.cluster_id = fleet, cluster_id
        self.members, self.frontends, self.backups = list(members), list(frontends), list(backups)
        self.replicators = list(replicators)
        self.trust = TrustedCAs(pki or folder / "pki", folder / "trusted.crt")
        self.variables: dict[str, Any] = {
            "raftfs_cluster_id": cluster_id,
            "raftfs_wheel": str(wheels.first),
            "raftfs_wheelhouse": str(wheels.wheelhouse),
            "raftfs_tls_dir": str(self.trust.folder),
            "raftfs_tls_command": str(Path(sys.executable).with_name("raftfs")),
            "raftfs_data_mount": DATA,
            # The containers share the host's clock, which they must not set.
            "raftfs_check_time_sync": False,
            # The playbooks wait until a restarted member has scanned for missing chunks.
            "raftfs_node_settings": {"backfill_period_s": 1.0},
            "raftfs_backup_delay_s_max": 0,
            # The clients and all machines, whichever source address they use.
            "raftfs_client_sources": ["192.0.2.0-192.0.2.254", "localhost"],
            # No Prometheus runs, but the files that it would get are tested.
            "raftfs_prometheus_dir": PROMETHEUS_DIR,
            "raftfs_prometheus_group": "root",
        }
        self.machine_names = {name: name for name in self.replicators}
        self.cluster = ClusterEndpoints({}, self.members, self.frontends, self.trust.context)
        self._controller = AnsibleController(fleet, folder / "playbooks")
        for name in (*self.members, *self.frontends):
            self.assign(name, name)

    def assign(self, name: str, machine: str) -> None:
        """Assign a member or a frontend to a machine."""
        self.machine_names[name] = machine
        port = FRONTEND_PORT if name in self.frontends else CLIENT_PORT
        self.cluster.urls[name] = f"https://{self.fleet.machines[machine].address}:{port}"

    def machine(self, name: str) -> FleetMachine:
        return self.fleet.machines[self.machine_names[name]]

    def connect(self, token: str | None = None) -> AsyncClient:
        """Return a client of the library, configured as a user would. It defaults to the administrator's token."""
        token = token or f"@{self.trust.folder / 'root.token'}"
        return AsyncClient(self.cluster.endpoints, ca=self.trust.bundle, token=token)

    def connect_to(self, url: str) -> AsyncClient:
        """Return a client that contacts only the server at ``url``."""
        return AsyncClient([url], ca=self.trust.bundle, token=f"@{self.trust.folder / 'root.token'}", direct=False)

    def groups(
        self, members: Iterable[str] | None = None, hosts: Mapping[str, Mapping[str, Any]] | None = None
    ) -> Groups:
        """Return the groups of the inventory. The arguments are those of ``play``."""
        groups = {
            "nodes": members or self.members,
            "frontends": self.frontends,
            "s3": self.frontends,
            "webdav": self.frontends,
            "clients": self.frontends,
            "backups": self.backups,
            "replicators": self.replicators,
            "prometheus": self.frontends,
        }
        return {
            f"raftfs_{group}": {
                name: {"ansible_host": self.machine(name).address, **(hosts or {}).get(name, {})} for name in names
            }
            for group, names in groups.items()
        }

    async def play(
        self,
        playbook: str,
        *options: str,
        members: Iterable[str] | None = None,
        hosts: Mapping[str, Mapping[str, Any]] | None = None,
        variables: Mapping[str, Any] | None = None,
        must_fail: bool = False,
        kill: KillPoint | None = None,
    ) -> PlaybookResult:
        """Run a playbook. ``members`` overrides the member list, ``hosts`` holds per-host variables, and ``variables``
        holds extra variables. Raise PlaybookFailed if the playbook fails or, with ``must_fail``, if it succeeds."""
        inventory = self.groups(members, hosts)
        recap = await self._controller.play(
            playbook, inventory, self.variables, *options, extra=variables or {}, must_fail=must_fail, kill=kill
        )
        self.trust.refresh()
        return recap

    async def play_example(self, path: Path, playbook: str = "site.yml", **variables: object) -> None:
        """Run a playbook with an example inventory. Extra variables adapt it to the machines."""
        extra = {name: self.variables[name] for name in ("raftfs_wheelhouse", "raftfs_check_time_sync")} | variables
        await self._controller.play_inventory(path, playbook, extra=extra)
        self.trust.refresh()

    async def run(self, name: str, command: str, *, check: bool = True) -> str:
        """Run a shell command as root on a host's machine, and return its output. Raise ``CheckFailed`` if it fails."""
        done = await asyncio.to_thread(self.machine(name).run, command, check=False)
        if check and done.returncode:
            raise CheckFailed(f"{name}: {command}: exit code {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    async def wait_healthy(self) -> None:
        """Wait until every member is a voter and has all data that existed at the call. Other writes may continue."""
        async with self.connect() as client:
            status = await client.admin.cluster.wait(timeout=SETTLE_S_MAX)
        if found := {member.id for member in status.members} ^ set(self.members):
            raise CheckFailed(
                f"these should be members and are none, or are and should not: {', '.join(sorted(found))}"
            )
