"""Checks of the identity providers and their bindings."""

import asyncio
from typing import Final

from raftfs.diagnosis.queries import ClusterQueries, record_failure
from raftfs.diagnosis.results import HealthProblem, MemberProbe, ProblemTemplate
from raftfs.errors import ProviderUnavailable
from raftfs.models.sign_in import ProviderDetails, ProviderList

_PROVIDER_DOWN: Final = ProblemTemplate(
    "warning", "provider", "check the provider and the node's [[auth.providers]]; existing sessions keep working"
)
_PROVIDER_MISMATCH: Final = ProblemTemplate(
    "warning", "provider", "use the same [[auth.providers]] on all nodes, and restart them one at a time"
)
_UNUSED_BINDING: Final = ProblemTemplate(
    "warning", "binding", "add the provider to [[auth.providers]] on all nodes, or correct or delete the binding"
)


async def find_sign_in_problems(
    queries: ClusterQueries, probes: list[MemberProbe], failed_checks: list[HealthProblem], *, can_read: bool
) -> list[HealthProblem]:
    findings, configured = list[HealthProblem](), dict[str, ProviderList]()

    async def check_provider(probe: MemberProbe, name: str) -> None:
        with record_failure(failed_checks, probe.id, f"the identity provider {name}"):
            try:
                await queries.get_at(probe.url, f"/v1/providers/{name}", ProviderDetails)
            except ProviderUnavailable as error:
                findings.append(_PROVIDER_DOWN.make_problem(probe.id, error.detail))

    async def check_member(probe: MemberProbe) -> None:
        with record_failure(failed_checks, probe.id, "the identity providers"):
            found = configured[probe.id] = await queries.get_at(probe.url, "/v1/providers", ProviderList)
            await asyncio.gather(*(check_provider(probe, one.name) for one in found.providers))

    await asyncio.gather(*(check_member(probe) for probe in probes if probe.serves_requests))
    if not configured:
        return []
    if different := sorted(name for name, found in configured.items() if found != configured[min(configured)]):
        what = f"the identity providers of {', '.join(different)} differ from those of {min(configured)}"
        findings.append(_PROVIDER_MISMATCH.make_problem("cluster", what))
    known = {one.name for found in configured.values() for one in found.providers}
    with record_failure(failed_checks, "cluster", "the bindings"):
        for one in await queries.bindings() if can_read else ():
            if one.provider not in known:
                what = f"the binding {one.name} has no effect, because no node has the provider {one.provider}"
                findings.append(_UNUSED_BINDING.make_problem("cluster", what))
    return sorted(findings, key=lambda finding: (finding.where, finding.what))
