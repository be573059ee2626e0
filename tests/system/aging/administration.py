"""Manual and scheduled administration tasks."""

import asyncio
import shutil
import ssl
from collections.abc import Callable
from contextlib import closing, suppress
from urllib.parse import urlsplit

from raftfs import AsyncClient, errors
from raftfs.common import encryption
from raftfs.common.net import certificates
from raftfs.copying import backup
from raftfs.testing.ports import HOST
from tests.support.clusters import wait_until
from tests.system.aging.installation import Installation
from tests.system.aging.workload import RETENTION_DAYS, WARM_UP_DAYS
from tests.system.interfaces.adapters.command import Command
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.deployment import PATIENT_S

_CERTIFICATE_DAYS = 30
_RENEWAL_PERIOD_DAYS = 10
_RECOVERY_S = 30.0


class Administration:
    def __init__(self, installation: Installation, replacement_day: int) -> None:
        self._installation = installation
        self._cluster = installation.cluster
        self._fs = installation.fs
        self._replacement_day = replacement_day
        self._command = Command(installation.deployment, PATIENT_S, bucket="")
        self._recipient = encryption.create_identity_file(installation.folder / "backup.key")

    def activities(self) -> list[Callable[[int], None]]:
        return [
            self.renew_certificates,
            self.rotate_leadership,
            self.replace_member,
            self.back_up,
            self.scrape_metrics,
            self.await_standby,
        ]

    def rotate_leadership(self, day: int) -> None:
        """A node needs more memory once it has led, so each does early. Later, a leader stays, to show its leaks."""
        successor = self._cluster.nodes[day // 3 % 3]
        if day < WARM_UP_DAYS and self._cluster.leader() != successor:
            self._fs.admin.cluster.transfer(successor)

    def renew_certificates(self, day: int) -> None:
        """The servers must notice the new files by themselves."""
        if day % _RENEWAL_PERIOD_DAYS != 1:
            return
        for cluster in (self._cluster, self._installation.standby):
            for name in cluster.servers:
                served = ssl.get_server_certificate((HOST, urlsplit(cluster.url_of(name)).port))
                stored = cluster.ca.with_name(f"{name}.crt").read_text()
                assert ssl.PEM_cert_to_DER_cert(served) == ssl.PEM_cert_to_DER_cert(stored), f"{name} has not reloaded"
                certificates.issue(cluster.ca.parent, name, hosts=[HOST], days=_CERTIFICATE_DAYS, replace=True)

    def replace_member(self, day: int) -> None:
        if day != self._replacement_day:
            return
        leader = self._cluster.leader()
        lost = next(node for node in self._cluster.nodes if node != leader)
        self._cluster.kill(lost)
        shutil.rmtree(self._cluster.data_dir(lost))
        self._cluster.start(lost, wait=False)
        self._fs.admin.cluster.replace(lost, timeout=PATIENT_S)
        self._fs.admin.cluster.wait(timeout=PATIENT_S)

    def back_up(self, day: int) -> None:
        cluster = self._cluster

        async def create() -> None:
            async with AsyncClient([cluster.url], ca=cluster.ca, token=f"@{cluster.token}", deadline_s=PATIENT_S) as fs:
                await backup.create(fs, self._installation.backup_dir, recipients=[self._recipient])

        asyncio.run(create())
        backup.prune(self._installation.backup_dir, backup.Policy(daily=RETENTION_DAYS))

    def scrape_metrics(self, day: int) -> None:
        servers = [*self._cluster.nodes, "frontend"]
        url = self._cluster.url_of(servers[day % len(servers)])
        expect_status(self._installation.deployment.http.request("GET", f"{url}/metrics"), 200)

    def await_standby(self, day: int) -> None:
        path = "/replicated-day"
        self._fs.write(path, b"%d" % day)

        def has_arrived() -> bool:
            with suppress(errors.NotFound):
                return self._installation.standby_fs.read(path) == b"%d" % day
            return False

        wait_until("the standby has caught up", has_arrived, PATIENT_S)

    def check_health(self, day: int) -> None:
        """Rules are overdue for a moment after each night. The second call fails with the output of ``doctor``."""
        self.await_standby(day)
        with suppress(AssertionError):
            wait_until("no problems", lambda: self._command.run("doctor", tolerated=1) == 0, _RECOVERY_S)
        self._command.run("doctor")

    def verify_backups(self, day: int) -> None:
        with closing(backup.open_source(self._installation.backup_dir)) as source:
            report = backup.verify(source)
        assert not report.findings, report.findings
