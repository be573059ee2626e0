"""The work of the chart's Jobs: preparing a cluster for its gateways, and the check before an upgrade."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raftfs.client import AsyncClient
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN
from raftfs.errors import Conflict, DeadlineExceeded, PreconditionFailed, RaftfsError, Unavailable
from raftfs.interfaces.csi.kubernetes import Kubernetes, KubernetesError
from raftfs.models import ClusterStatus
from raftfs_cli.kubernetes import chart_tokens
from raftfs_cli.provisioning.reconciler import TEMPORARY_ERRORS

KUBERNETES_RETRY_S: Final = 1.0  # between the attempts of the chart's setup Job

Report = Callable[[str], None]

_WITNESS_COPIES: Final = 2
_WITNESS_PAGE: Final = "docs/operations/kubernetes.md#install-with-a-witness"
_DOWNTIME_PAGE: Final = "docs/operations/kubernetes-maintenance.md#upgrade-with-downtime"


async def prepare(
    client: AsyncClient,
    api: Kubernetes,
    config_map: str,
    tokens: chart_tokens.Tokens,
    report: Report,
    *,
    witness: str | None = None,
) -> None:
    """Wait for the cluster, and record its identity in the ConfigMap at the path ``config_map``. Only then register
    ``tokens`` (name: token and permissions), so that no client can write to a cluster that could be formed again, or
    that would store its large files on the member ``witness``."""

    async def read_identity() -> str:
        await client.revision()  # needs a quorum
        if (identity := (await client.admin.cluster.status()).identity) is None:
            raise Unavailable("the cluster has no identity yet")
        return identity

    identity = await retry_while_unavailable(read_identity, report)
    await retry_while_unavailable(
        partial(chart_tokens.record_cluster, client, api, config_map, identity, tokens), report
    )
    report(f"recorded the cluster's identity {identity}")
    if witness is not None:
        await retry_while_unavailable(partial(_name_witness, client, witness, report), report)
    await retry_while_unavailable(partial(chart_tokens.register, client, api, config_map, tokens, report), report)


async def _name_witness(client: AsyncClient, witness: str, report: Report) -> None:
    """Set only a cluster's first placement. Later ones are the administrator's, who may be removing the witness."""
    with suppress(PreconditionFailed):
        await client.admin.cluster.place(copies=_WITNESS_COPIES, witness=witness, number=0)
        report(f"made {witness} the witness")


async def retry_while_unavailable[T](step: Callable[[], Awaitable[T]], report: Report) -> T:
    """There is no deadline, because the members may wait for their volumes for any length of time."""
    while True:
        try:
            return await step()
        except TEMPORARY_ERRORS as error:
            report(f"waiting: {error}")
        except KubernetesError as error:
            if 400 <= error.status < 500 and error.status != 429:
                raise RaftfsError(str(error)) from None
            report(f"waiting: {error}")
        await asyncio.sleep(KUBERNETES_RETRY_S)


async def check_upgrade(
    client: AsyncClient,
    options: Mapping[str, Any],
    pods: Sequence[str],
    *,
    members_only: bool = False,
    witness: str | None = None,
) -> str:
    """Return why the release may be updated to consist of ``pods`` and the pod ``witness``, or raise Conflict.
    ``options`` are the arguments of ``client``. A lost quorum is no obstacle, because the upgrade may be its
    repair."""
    status = await _read_best_status(options)
    if status is None:
        return "no member responds, so nothing was checked"
    members = {member.id for member in status.members}
    if witness is not None and witness not in members and not members_only:
        raise Conflict(
            f"witness.enabled is true, but {witness} is not a member, and an upgrade cannot add a witness to an "
            f"existing cluster. Set witness.enabled=false and keep the previous members.replicas; see {_WITNESS_PAGE}"
        )
    surplus = sorted(members.difference(pods, [witness]))
    if status.witness is not None and status.witness.id in surplus:
        raise Conflict(
            f"these values would delete the pod of the witness {status.witness.id}, which is still a member. Keep the "
            f"previous witness.enabled and members.replicas, or remove the witness first: see {_WITNESS_PAGE}"
        )
    if surplus:
        raise Conflict(
            f"members.replicas={len(pods)} would delete the pods of the members {', '.join(surplus)}. Keep the "
            "previous value, or first run `raftfs cluster remove` for each of them"
        )
    if members_only:
        return "every member keeps its pod"
    require_served_format(status)
    if not status.quorum:
        return "the cluster has no quorum, so a restart cannot make it less available"
    # Kubernetes restarts the last pod first, whatever the state of the others, and then waits for it.
    try:
        await client.admin.cluster.wait(away=pods[-1:])
    except DeadlineExceeded as error:
        raise Conflict(
            f"restarting a member could cost the quorum: {error.detail}. Repair that first, or skip this check with "
            "--no-hooks or checkUpgrade=false"
        ) from None
    return "the members can be restarted one at a time"


def require_served_format(status: ClusterStatus) -> None:
    """Raise Conflict if the first restarted member would never become ready, because of the cluster's data format."""
    if not status.format or status.format >= SERVED_FORMAT_MIN:
        return
    oldest_release = min((member.formats.max for member in status.members if member.formats), default=0)
    if oldest_release >= FORMAT_VERSION:  # all run this release already, and the upgrade may let them switch
        return
    if oldest_release >= SERVED_FORMAT_MIN:
        without_downtime = (
            "The members have postponed the switch: remove auto_switch from members.config with the present chart and "
            f"image, and wait until `raftfs cluster status` shows format {SERVED_FORMAT_MIN}. Then upgrade."
        )
    else:
        without_downtime = "To avoid downtime, upgrade one release at a time, and let each switch the format."
    raise Conflict(
        f"the cluster has data format {status.format}, but this release serves requests only from format "
        f"{SERVED_FORMAT_MIN} on, so a rolling upgrade would take the cluster down. {without_downtime} Alternatively, "
        "create a backup, remove any auto_switch with the present chart, delete the StatefulSets of the members (their "
        f"volumes stay), and upgrade again. That cannot be undone; see {_DOWNTIME_PAGE}"
    )


async def _read_best_status(options: Mapping[str, Any]) -> ClusterStatus | None:
    """Return the status from a node with a quorum, or else from the one with the most data. Any other node may not be a
    member, and then reports the members of its configuration file."""

    async def read(endpoint: str) -> ClusterStatus:
        async with AsyncClient(**{**options, "endpoints": [endpoint]}) as node:
            return await node.admin.cluster.status()

    requests, found = [asyncio.create_task(read(endpoint)) for endpoint in options["endpoints"]], list[ClusterStatus]()
    try:
        for response in asyncio.as_completed(requests):
            with suppress(Unavailable, DeadlineExceeded):
                if (status := await response).quorum:
                    return status
                found += [status] if status.applied_index else []
    finally:
        for request in requests:
            request.cancel()
        await asyncio.gather(*requests, return_exceptions=True)
    return max(found, key=lambda status: status.applied_index or 0, default=None)
