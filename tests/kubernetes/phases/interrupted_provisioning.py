"""Stops the provisioner's steps before each of their writes, and checks what the next attempt makes of that.

The steps run in this process, under another driver name, against the real API server and store.
"""

import asyncio
import base64
import itertools
import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from raftfs.client import AsyncClient
from raftfs.interfaces.csi import kubernetes as api
from raftfs.interfaces.csi.provision_loop import ProvisionLoop
from raftfs.interfaces.csi.provisioner import VOLUMES, Provisioner
from raftfs.interfaces.csi.volume_store import VolumeStore
from tests.kubernetes.harness.cluster import Kubernetes, Object, expect
from tests.kubernetes.phases.provisioning import claim, storage_class
from tests.support.ports import free_address
lazy from tests.kubernetes.scenario import KubernetesScenario

_NAME: Final = "interrupted"  # of the driver, the StorageClass, the namespace and the root directory
_CLAIMS: Final = f"/api/v1/namespaces/{_NAME}/persistentvolumeclaims"
_SECRETS: Final = f"/api/v1/namespaces/{_NAME}/secrets"
_WRITES: Final = {
    "create",
    "patch",
    "delete",
    "transaction",
    "write",
    "undelete",
    "set_quota",
    "token_create",
    "token_revoke",
}
_WRITES_MAX: Final = 8  # in one step


class _Killed(Exception):
    pass


@dataclass
class _Mortal:
    """Passes calls on to a client, until the writes that it shares with another one have used up ``budget``."""

    client: Any
    budget: list[None]

    def __getattr__(self, name: str) -> Any:
        if name in _WRITES:
            if not self.budget:
                raise _Killed
            self.budget.pop()
        return getattr(self.client, name)


@dataclass
class _Trial:
    scenario: KubernetesScenario
    kubernetes: api.Kubernetes
    client: AsyncClient

    async def run(self, step: str, subject: Object, writes: int = _WRITES_MAX) -> None:
        budget = [None] * writes
        store = VolumeStore(_Mortal(self.client, budget), f"/{_NAME}")
        try:
            await getattr(Provisioner(_Mortal(self.kubernetes, budget), store, _NAME, _NAME), step)(subject)
        except _Killed:
            expect(writes < _WRITES_MAX, f"{step} makes more than {_WRITES_MAX} writes, so some are not interrupted")
        except api.KubernetesError as error:
            if error.status != 409:  # a controller has changed the object, and the loop would retry, too
                raise
            await self.run(step, subject, writes)

    async def wait_for(self, path: str, condition: Callable[[Any], object]) -> Any:
        found = None

        async def is_met() -> bool:
            nonlocal found
            return bool(condition(found := await self.kubernetes.get(path)))

        await self.scenario.wait_until(f"{path} reaches its next state", is_met)
        return found

    async def new_claim(self, name: str, restore_from: str | None = None) -> Object:
        await self.kubernetes.create(_CLAIMS, claim(name, restore_from, _NAME))
        return await self.wait_for(f"{_CLAIMS}/{name}", lambda one: _NAME in str(one["metadata"].get("annotations")))

    async def live(self, name: str, writes: int, restore_from: str | None = None) -> str:
        """Create, expand and delete a volume, each time with an interruption. Return its ID."""
        asked, path = await self.new_claim(name, restore_from), f"{_CLAIMS}/{name}"
        volume_id = f"pvc-{asked['metadata']['uid']}"
        for budget in writes, _WRITES_MAX:
            await self.run("provision", asked, budget)
        await self.wait_for(path, lambda one: one["status"]["phase"] == "Bound")
        await self.kubernetes.patch(path, {"spec": {"resources": {"requests": {"storage": "2M"}}}})
        for budget in writes, _WRITES_MAX:
            await self.run("expand", asked, budget)
        token = base64.b64decode((await self.kubernetes.get(f"{_SECRETS}/{volume_id}"))["data"]["token"]).decode()
        async with AsyncClient._from_options(replace(self.client.options, token=token, cert=None, key=None)) as pod:
            quota = await pod.admin.quotas.show(f"/{_NAME}/{volume_id}")
            await pod.write(f"/{_NAME}/{volume_id}/{name}", b"data")
        expect((quota.bytes_max, quota.files) == (2 * 10**6, bool(restore_from)), f"{name} has {quota}")
        expect((await self.kubernetes.get(path))["status"]["capacity"] == {"storage": "2M"}, f"{name} is not expanded")
        await self.kubernetes.delete(path)
        await self.reclaim(volume_id, writes)
        return volume_id

    async def abandon(self, name: str, writes: int, restore_from: str | None = None) -> None:
        asked = await self.new_claim(name, restore_from)
        await self.run("provision", asked, writes)
        await self.kubernetes.delete(f"{_CLAIMS}/{name}")
        for budget in writes % 3, _WRITES_MAX:
            await self.run("provision", asked, budget)
        await self.wait_for(f"{_CLAIMS}/{name}", lambda one: one is None)
        await self.reclaim(f"pvc-{asked['metadata']['uid']}", _WRITES_MAX)

    async def reclaim(self, volume_id: str, writes: int) -> None:
        path = f"{VOLUMES}/{volume_id}"
        if volume := await self.wait_for(path, lambda one: one is None or one["status"]["phase"] == "Released"):
            for budget in writes, _WRITES_MAX:
                await self.run("reclaim", volume, budget)
            await self.wait_for(path, lambda one: one is None)


async def interrupted_provisioning(scenario: KubernetesScenario) -> None:
    namespace = await scenario.kubernetes.create_namespace(_NAME)
    await namespace.apply(storage_class(_NAME, _NAME, allowVolumeExpansion=True))
    async with await _api_client(namespace) as kubernetes, scenario.release.connect() as client:
        trial = _Trial(scenario, kubernetes, client)
        source = await trial.live("source", _WRITES_MAX)
        cases = itertools.product((trial.live, trial.abandon), range(1, _WRITES_MAX), (None, source))
        await asyncio.gather(*(life(f"case-{n}", writes, origin) for n, (life, writes, origin) in enumerate(cases)))
        left = [one.path async for one in client.list(f"/{_NAME}", recursive=True) if "pvc-" in one.name]
        left += await VolumeStore(client, f"/{_NAME}").volumes_with_token()
        left += [one["metadata"]["name"] for one in await kubernetes.list(_SECRETS)]
        expect(not left, f"interrupted steps have left {left}")
        await _unavailable_store(trial)
    await namespace.kubectl("delete", f"namespace/{_NAME}", f"storageclass/{_NAME}", "--wait=false")


async def _unavailable_store(trial: _Trial) -> None:
    await trial.new_claim("waiting")
    async with AsyncClient(f"http://{free_address()}", deadline_s=0.5) as client:
        loop = ProvisionLoop(Provisioner(trial.kubernetes, VolumeStore(client, f"/{_NAME}"), _NAME, _NAME))
        running = asyncio.create_task(loop.run())
        try:
            await trial.wait_for(f"/api/v1/namespaces/{_NAME}/events", lambda all: "store is unavailable" in str(all))
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


async def _api_client(namespace: Kubernetes) -> api.Kubernetes:
    config = json.loads(await namespace.kubectl("config", "view", "--raw", "--output=json"))
    cluster, token = config["clusters"][0]["cluster"], namespace.folder / "kubernetes.token"
    token.write_text(config["users"][0]["user"]["token"])
    return api.Kubernetes(cluster["server"], token, Path(cluster["certificate-authority"]))
