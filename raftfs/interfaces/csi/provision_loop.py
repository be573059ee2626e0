"""Watches claims and PersistentVolumes, and runs the provisioner's steps: one at a time, under a lease, with backoff.

The lease is held only while there is work. Without it, a provisioner can still report that the store is unavailable.
"""

import asyncio
import contextlib
import hashlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.client.api.leases import AsyncLease, HeldLease
from raftfs.client.http.fencing import writes_fenced_by
from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.errors import (
    DeadlineExceeded,
    Forbidden,
    LeaseLost,
    NotTrusted,
    RaftfsError,
    Unauthorized,
    Unavailable,
    UnknownOutcome,
)
from raftfs.interfaces.csi.kubernetes import KubernetesError, Object
from raftfs.interfaces.csi.provisioner import CLAIMS, VOLUMES, Provisioner

log = logging.getLogger("raftfs.csi")

PROVISION_RETRY_S_MIN: Final = 2.0  # after a failure; the backoff doubles
PROVISION_RETRY_S_MAX: Final = 60.0
PROVISION_AUDIT_S: Final = 300.0  # between comparisons of all volumes with the store

_AUDIT: Final = "audit"


class _Step(NamedTuple):
    """``about``: the object that gets an Event with ``failure_reason`` if ``run`` fails. ``input_version``: stands
    for the version of that object if there is none."""

    run: Callable[[], Awaitable[None]]
    about: Object | None = None
    failure_reason: str = ""
    input_version: str = ""

    @property
    def version(self) -> str:
        return self.input_version if self.about is None else self.about["metadata"]["resourceVersion"]


class _Wait(NamedTuple):
    """A step is not repeated before ``until_s``, unless its object changes from this ``version``."""

    version: str
    until_s: float
    failures: int = 0


class ProvisionLoop:
    def __init__(self, provisioner: Provisioner) -> None:
        self._provisioner, self._kubernetes, self._store = provisioner, provisioner.kubernetes, provisioner.store
        self._seen: dict[str, Mapping[str, Object]] = {CLAIMS: {}, VOLUMES: {}}
        self._changed = asyncio.Event()
        self._waits: dict[str, _Wait] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        log.info("provisioning volumes for %s in %s", self._provisioner.driver, self._store.root)
        async with asyncio.TaskGroup() as tasks:
            for path in self._seen:
                tasks.create_task(self._kubernetes.mirror(path, partial(self._on_change, path)))
            while True:
                self._changed.clear()
                if due := self._due_steps():
                    await self._run_steps(due)
                    continue
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(wait.until_s for wait in self._waits.values()) - time.monotonic()):
                        await self._changed.wait()

    def _on_change(self, path: str, objects: Mapping[str, Object]) -> None:
        self._seen[path] = objects
        self._changed.set()

    def _due_steps(self) -> dict[str, _Step]:
        provisioner = self._provisioner
        # A move is recorded at once: an administrator may clear the ``claimRef`` before the next regular audit.
        moved = provisioner.moved_volumes(self._seen[VOLUMES].values())
        steps = {_AUDIT: _Step(provisioner.audit, input_version=str(sorted(moved.items())))}
        volumes_by_name = {volume["metadata"]["name"]: volume for volume in self._seen[VOLUMES].values()}
        for uid, volume in self._seen[VOLUMES].items():
            if provisioner.needs_reclaiming(volume):
                steps[uid] = _Step(partial(provisioner.reclaim, volume), volume, "VolumeFailedDelete")
        for uid, claim in self._seen[CLAIMS].items():
            if provisioner.needs_provisioning(claim):
                steps[uid] = _Step(partial(provisioner.provision, claim), claim, "ProvisioningFailed")
            elif provisioner.needs_expansion(claim, volumes_by_name):
                steps[uid] = _Step(partial(provisioner.expand, claim), claim, "VolumeResizeFailed")
        self._waits = {key: wait for key, wait in self._waits.items() if key in steps}
        return {
            key: step
            for key, step in steps.items()
            if (wait := self._waits.get(key)) is None
            or wait.version != step.version
            or wait.until_s <= time.monotonic()
        }

    async def _run_steps(self, due: dict[str, _Step]) -> None:
        try:
            async with self._lease() as lease:
                for key in list(due):
                    lease.check()
                    await self._run_step(key, due.pop(key))
        except (RaftfsError, KubernetesError) as error:
            for key, step in due.items():
                await self._back_off(key, step, error)

    async def _run_step(self, key: str, step: _Step) -> None:
        try:
            await step.run()
        except Exception as error:  # one odd object must not stop the work on all others
            await self._back_off(key, step, error)
        else:
            pause_s = PROVISION_AUDIT_S if key == _AUDIT else PROVISION_RETRY_S_MAX
            self._waits[key] = _Wait(step.version, time.monotonic() + pause_s)

    async def _back_off(self, key: str, step: _Step, error: Exception) -> None:
        failures = self._waits[key].failures if key in self._waits else 0
        backoff_s = Backoff(PROVISION_RETRY_S_MIN, PROVISION_RETRY_S_MAX).delay_at(failures)
        self._waits[key] = _Wait(step.version, time.monotonic() + backoff_s, failures + 1)
        name = key if step.about is None else step.about["metadata"]["name"]
        is_bug = not isinstance(error, RaftfsError | KubernetesError)
        log.warning("%s failed, next attempt in %.0f s: %s", name, backoff_s, error, exc_info=error if is_bug else None)
        if step.about is not None and (message := explain(error, self._store.root)) is not None:
            await self._kubernetes.event(step.about, step.failure_reason, message)

    @contextlib.asynccontextmanager
    async def _lease(self) -> AsyncIterator[HeldLease]:
        """While this is entered, the store rejects all writes of this task once the lease is lost."""
        cluster = await self._kubernetes.get("/api/v1/namespaces/kube-system")
        assert cluster is not None, "it cannot be deleted"
        owner = f"the driver {self._provisioner.driver} of the Kubernetes cluster {cluster['metadata']['uid']}"
        name = paths.join(self._store.root, f".provisioner-{hashlib.sha256(owner.encode()).hexdigest()[:8]}")
        lease = AsyncLease(self._store.client, name, limits.LEASE_S_DEFAULT, None, None, waits_in_outage=False)
        async with lease:
            with writes_fenced_by(lease.claim):  # tokens, quotas and undelete have no argument for a lease
                await self._store.require_owner(owner)
                yield lease


def explain(error: Exception, root: str) -> str | None:
    """Return the cause and the next step for an Event, or None for a race that the next attempt resolves."""
    match error:
        case LeaseLost() | KubernetesError(status=409):
            return None
        case NotTrusted():
            return f"the provisioner and the store do not trust each other: check their certificates ({error.detail})"
        case Unavailable() | DeadlineExceeded() | UnknownOutcome():
            return "the raftfs store is unavailable: check its pods, and run `raftfs doctor`. This is retried"
        case Unauthorized() | Forbidden():
            return f"the provisioner's token needs admin:{root}: check the chart's setup Job ({error.detail})"
        case RaftfsError():
            return error.detail
        case KubernetesError():
            return str(error)
    return "the provisioner failed unexpectedly: see its log"
