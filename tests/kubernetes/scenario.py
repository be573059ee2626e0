"""The state that the phases of the Kubernetes test share."""

import random
from collections.abc import Sequence
from typing import Final

import aiohttp

from tests.deploy.scenario.runner import DeployReport, PhaseRunner, PhaseSpec
from tests.kubernetes.harness.cluster import Kubernetes, expect
from tests.kubernetes.harness.release import Release

TEST: Final = "Kubernetes test"
_LARGE_FILE_BYTES: Final = 3_000_000
_REQUEST_S_MAX: Final = 5.0


class KubernetesScenario(PhaseRunner):
    """A release of the chart, and the clients that work on it from the installation on."""

    def __init__(self, kubernetes: Kubernetes, seed: int) -> None:
        super().__init__(kubernetes.folder, DeployReport(seed, TEST))
        self.kubernetes, self.release = kubernetes, Release(kubernetes)
        self._large_files: dict[str, bytes] = {}

    async def run(self, steps: Sequence[PhaseSpec]) -> DeployReport:
        report = await super().run(steps)
        if not report.passed:
            report.folder = str(self.folder)
            print(await self.kubernetes.describe_problems())
        return report

    async def write_large_file(self, size: int = _LARGE_FILE_BYTES) -> None:
        """Write a file whose content is in chunks, not in the Raft log."""
        path, content = f"/large/{len(self._large_files)}", random.randbytes(size)
        async with self.release.connect() as client:
            await client.write(path, content, parents=True)
        self._large_files[path] = content

    async def expect_recovery(self) -> None:
        """Wait until all members are healthy and writes succeed, and verify the large files."""
        await self.release.wait_healthy()
        await self.wait_for_writes(5)
        async with self.release.connect() as client:
            for path, content in self._large_files.items():
                expect(await client.read(path) == content, f"{path} has changed")

    async def wait_for_log(self, pod: str, text: str) -> None:
        async def is_logged() -> bool:
            return text in await self.kubernetes.kubectl("logs", pod, check=False)

        await self.wait_until(f"{pod} logs {text!r}", is_logged)

    async def wait_for_server(self, name: str) -> None:
        """Wait until a member or a Service responds, with any status."""

        async def responds() -> bool:
            try:
                async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(_REQUEST_S_MAX)) as session:
                    await session.head(self.release.urls[name], ssl=self.release.cluster.tls)
            except aiohttp.ClientError, TimeoutError:
                return False
            return True

        await self.wait_until(f"{name} responds", responds)
