"""Restarts the witness after an upgrade, once the data members are back.

Kubernetes updates two StatefulSets at the same time, which would stop two of three members. The witness's StatefulSet
therefore has the update strategy OnDelete, and this module evicts its pod when that is safe.
"""

from typing import Final

from raftfs.client import AsyncClient
from raftfs.errors import Unavailable
from raftfs.interfaces.csi.kubernetes import Kubernetes, KubernetesError, Object

_REVISION_LABEL: Final = "controller-revision-hash"


class WitnessRollout:
    """``members`` and ``witness`` are the names of the two StatefulSets."""

    def __init__(self, client: AsyncClient, api: Kubernetes, namespace: str, members: str, witness: str) -> None:
        self._client = client
        self._api = api
        self._namespace = namespace
        self._members = members
        self._witness = witness
        self._pod = f"{witness}-0"
        self._pod_path = f"/api/v1/namespaces/{namespace}/pods/{self._pod}"

    async def advance(self) -> None:
        """Return if the witness is up to date and ready. Otherwise take the next step, and raise Unavailable,
        DeadlineExceeded or KubernetesError with the reason to call again. No state is kept between calls."""
        revision = (await self._read_stateful_set(self._witness))["status"]["updateRevision"]
        pod = await self._api.get(self._pod_path)
        if pod is None or "deletionTimestamp" in pod["metadata"]:
            raise Unavailable(f"{self._pod} is restarting")
        if pod["metadata"]["labels"][_REVISION_LABEL] != revision:
            await self._require_updated_members()
            await self._evict(pod["metadata"]["uid"])
            raise Unavailable(f"{self._pod} is restarting")
        conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", ())}
        if conditions.get("Ready") != "True":
            raise Unavailable(f"{self._pod} is not ready")

    async def _require_updated_members(self) -> None:
        members = await self._read_stateful_set(self._members)
        wanted = members["spec"]["replicas"]
        updated = members["status"].get("updatedReplicas", 0)
        ready = members["status"].get("readyReplicas", 0)
        if updated != wanted or ready != wanted:
            raise Unavailable(f"of {wanted} data members, {updated} are updated and {ready} are ready")
        # Kubernetes notices a failed member only after several probes.
        await self._client.admin.cluster.wait(away=[self._pod])

    async def _read_stateful_set(self, name: str) -> Object:
        """Return a StatefulSet whose status describes its current specification."""
        found = await self._api.get(f"/apis/apps/v1/namespaces/{self._namespace}/statefulsets/{name}")
        if found is None:
            raise Unavailable(f"the StatefulSet {name} does not exist")
        if found["status"].get("observedGeneration") != found["metadata"]["generation"]:
            raise Unavailable(f"Kubernetes has not processed the change of the StatefulSet {name} yet")
        return found

    async def _evict(self, uid: str) -> None:
        try:
            await self._api.evict(self._namespace, self._pod, uid)
        except KubernetesError as error:
            if error.status not in (404, 409):  # otherwise that pod is gone already
                raise
