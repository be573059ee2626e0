"""The Helm release that the manual installs, and the addresses of its servers."""

import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import yaml

from raftfs import AsyncClient
from tests.deploy.harness.managed_cluster import SETTLE_S_MAX
from tests.deploy.scenario.traffic import ClusterEndpoints
from tests.kubernetes.harness import images, manual, volumes
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, expect
from tests.support.repository import ROOT

_CHART: Final = "deploy/helm/raftfs"
_PORT_BY_SERVICE: Final = {"frontend": 7400, "s3": 7410, "webdav": 7420}
_MEMBERS_MAX: Final = 5


class Release:
    """Its commands run in a directory that looks like the user's clone of the repository, with ``values.yaml``."""

    name: Final = "raftfs"
    selector: Final = f"app.kubernetes.io/instance={name}"
    members_selector: Final = f"{selector},app.kubernetes.io/component=members"

    def __init__(self, kubernetes: Kubernetes) -> None:
        self._kubernetes, self._folder = kubernetes, kubernetes.folder
        self.secrets = self._folder / "raftfs-secrets"
        domain, pods = f"{kubernetes.namespace}.svc", [f"{self.name}-{number}" for number in range(_MEMBERS_MAX)]
        self.urls = {pod: f"https://{pod}.{self.name}-members.{domain}:7401" for pod in pods}
        self.urls |= {kind: f"https://{self.name}-{kind}.{domain}:{port}" for kind, port in _PORT_BY_SERVICE.items()}
        self.members = pods[:3]
        """The members' IDs, which are also the names of their pods. The clients follow changes to this list."""
        self.cluster = ClusterEndpoints(self.urls, self.members, ["frontend"])
        for name in ("deploy", "README.md"):
            (self._folder / name).symlink_to(ROOT / name)
        self.values: dict[str, Any] = yaml.safe_load(manual.example("Prerequisites", "secretName"))
        self.set({"image.repository": images.REPOSITORY, "members.spread": "preferred"})
        # With the default requests, five members and a rolling update do not fit on two cores.
        self.set(
            {f"{kind}.resources.requests": {"cpu": "10m", "memory": "64Mi"} for kind in ("members", *_PORT_BY_SERVICE)}
        )

    @property
    def image(self) -> str:
        return f"{images.REPOSITORY}:{self.values['image'].get('tag', images.TAG)}"

    def set(self, changes: Mapping[str, Any]) -> None:
        """Edit ``values.yaml``. The keys of ``changes`` are paths such as ``csi.enabled``."""
        for path, value in changes.items():
            *parents, key = path.split(".")
            section = self.values
            for parent in parents:
                section = section.setdefault(parent, {})
            section[key] = value
        (self._folder / "values.yaml").write_text(yaml.safe_dump(self.values))

    async def upgrade(self, changes: Mapping[str, Any]) -> None:
        """Change values, upgrade as the manual says, and wait until that has finished."""
        self.set(changes)
        await self.follow_manual("Upgrade", "helm upgrade")

    async def try_upgrade(self, *options: str) -> str:
        """Return the error message of an upgrade that must fail."""
        return await self._kubernetes.helm("upgrade", self.name, _CHART, "--reuse-values", *options, must_fail=True)

    async def uninstall(self) -> None:
        """Uninstall, and wait until the members' pods are gone. Helm sometimes returns while they are terminating."""
        timeout = f"--timeout={READY_S_MAX}s"
        await self._kubernetes.helm("uninstall", self.name, "--wait", "--cascade=foreground", timeout)
        await self._kubernetes.kubectl("wait", "--for=delete", "pods", f"--selector={self.members_selector}", timeout)

    async def follow_manual(self, heading: str, containing: str) -> str:
        """Run the commands of one of the manual's examples; see ``manual.example``."""
        return await self._kubernetes.run("bash", "-euo", "pipefail", "-c", manual.example(heading, containing))

    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.secrets / "ca.crt")

    def connect(self, token: str | None = None) -> AsyncClient:
        """Return a client of the library that knows the frontend's Service and the members. The token defaults to the
        administrator's."""
        token = token or f"@{self.secrets / 'admin.token'}"
        # With an explicit deadline, the client waits for a Service that has no ready pod yet.
        return AsyncClient(self.cluster.endpoints, ca=self.secrets / "ca.crt", token=token, deadline_s=30)

    async def wait_healthy(self) -> None:
        """Wait until exactly ``members`` vote, have all data that existed at the call, and have ready pods."""
        await self._kubernetes.wait_ready(*self.members)
        async with self.connect() as client:
            found = sorted(member.id for member in (await client.admin.cluster.wait(timeout=SETTLE_S_MAX)).members)
        expect(found == self.members, f"the members are {found}, not {self.members}")

    async def data_directory(self, member: str) -> Path:
        return await volumes.directory_of(self._kubernetes, f"data-{member}") / "data"

    async def pod_uids(self) -> dict[str, str]:
        """Return the UIDs of the members' pods, which change when Kubernetes replaces them."""
        pods = await self._kubernetes.list("pods", self.members_selector)
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in pods}
