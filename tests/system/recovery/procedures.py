"""The commands of the manual for backups, standbys and imports, as an operator types them."""

import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from raftfs import LocalCluster
from tests.system.recovery import programs
from tests.system.recovery.s3_applications import AccessKey
from tests.system.recovery.sites import MINIO_KEY


@dataclass(frozen=True)
class Command:
    """A ``raftfs`` command line."""

    home: Path
    variables: dict[str, str]
    arguments: tuple[str, ...]

    def run(self) -> str:
        return programs.run(self.home, self.variables, "raftfs", *self.arguments)

    def attempt(self) -> subprocess.CompletedProcess[str]:
        return programs.attempt(self.home, self.variables, "raftfs", *self.arguments)

    def start(self, log: Path) -> subprocess.Popen[bytes]:
        environment = programs.environment(self.home, self.variables)
        with log.open("wb") as file:
            return subprocess.Popen(
                ["raftfs", *self.arguments], cwd=self.home, env=environment, stdout=file, stderr=file
            )

    def through(self, relay_url: str, cluster: LocalCluster) -> Command:
        """Return the same command, but with a relay in front of the cluster."""
        arguments = [relay_url if word == cluster.url else word for word in self.arguments]
        return replace(self, arguments=(*arguments, "--no-direct"))


class Operator:
    """Works in the directory ``home``, which survives the loss of a cluster."""

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self._home = home
        self.backups = home / "nightly"
        self._identity = home / "backup.key"
        self._recipient = ""

    def create_backup(self, source: LocalCluster) -> Command:
        if not self._recipient:
            output = self._command("backup", "keygen", self._identity).run()
            (self._recipient,) = set(re.findall(r"age1\w+", output))
        return self._command("backup", "create", self.backups, "--recipient", self._recipient, *_connection(source))

    def verify_backups(self) -> Command:
        return self._command("backup", "verify", self.backups)

    def restore_backup(self, target: LocalCluster) -> Command:
        return self._command("backup", "restore", self.backups, "--identity", self._identity, *_connection(target))

    def restore_buckets(self, target: LocalCluster, buckets: Sequence[str], *options: str) -> Command:
        selected = [f"--path=/{bucket}" for bucket in buckets]
        return self._command("backup", "restore", self.backups, *selected, *options, *_connection(target))

    def list_versions(self, path: str, *options: str) -> Command:
        return self._command("backup", "list", self.backups, "--path", path, *options)

    def read_version(self, path: str, version_id: str) -> Command:
        return self._command("backup", "cat", self.backups, path, "--version-id", version_id)

    def resume_rules(self, target: LocalCluster) -> Command:
        return self._command("lifecycle", "resume", *_connection(target))

    def catch_up(self, source: LocalCluster, standby: LocalCluster) -> Command:
        return self._command(
            "replicate", "run", "--from", source.url, "--token", f"@{source.token}", *_to(standby), "--once"
        )

    def promote(self, standby: LocalCluster) -> Command:
        return self._command("replicate", "promote", *_to(standby))

    def detach(self, standby: LocalCluster) -> Command:
        """Without a source to fail back to, the snapshot that the promotion has created is not needed."""
        return self._command("replicate", "stop", *_to(standby))

    def copy_to_bucket(self, source: LocalCluster, minio_url: str, bucket: str) -> Command:
        origin = ["--from", source.url, "--token", f"@{source.token}"]
        command = self._command("replicate", "run", *origin, "--to", f"s3://{bucket}", "--once")
        return replace(command, variables=MINIO_KEY.environment(minio_url))

    def import_buckets(self, url: str, target: LocalCluster, *options: str, key: AccessKey = MINIO_KEY) -> Command:
        command = self._command("import", url, *options, *_connection(target))
        return replace(command, variables=key.environment(url))

    def create_key(self, target: LocalCluster, key: AccessKey = MINIO_KEY) -> Command:
        """S3 cannot export keys, so the operator creates the applications' key with the secret that it had."""
        options = ["--s3", "--secret-env", "SECRET", *_connection(target)]
        command = self._command("token", "create", key.id, "admin:/", *options)
        return replace(command, variables={"SECRET": key.secret})

    def _command(self, *arguments: str | Path) -> Command:
        return Command(self._home, {}, tuple(map(str, arguments)))


def _connection(cluster: LocalCluster) -> list[str]:
    return ["--endpoint", cluster.url, "--token", f"@{cluster.token}"]


def _to(standby: LocalCluster) -> list[str]:
    return ["--to", standby.url, "--to-token", f"@{standby.token}"]
