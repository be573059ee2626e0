"""A phase of the deploy test: the Python that the playbooks bring, and a host's own."""

import asyncio
from typing import Any, Final

from tests.deploy.harness.controller import PlaybookResult
from tests.deploy.scenario import checks, python_checks
from tests.deploy.scenario.runner import CheckFailed, Scenario

_HOST: Final = "n2"
_OWN: Final = "/opt/own-python"
_OTHER: Final = "/opt/other-python"
_IN_HOME: Final = "/home/admin/python"
_LINK: Final = "/opt/linked-python"


async def shipped_and_own_python(trial: Scenario) -> None:
    """The shipped Python fits into its host. ``raftfs_python`` replaces it, unless the sandbox hides that one. The
    shipped one is removed with its last release, and installed again when it is needed."""
    await _check_integration(trial)
    shipped = await checks.node_python(trial.site, _HOST)
    for copy in (_OWN, _OTHER, _IN_HOME):
        await trial.site.run(_HOST, f"cp --archive {shipped} {copy}")
    await trial.site.run(_HOST, f"ln --symbolic {_IN_HOME} {_LINK}")
    hidden = await _play(trial, must_fail=True, raftfs_python=f"{_LINK}/bin/python3")
    checks.expect_rejected(hidden, "a link into a home directory", "in /home, which the services' sandbox hides")

    await _play(trial, raftfs_python=f"{_OWN}/bin/python3", raftfs_releases_kept=1)
    await _expect(trial, running=_OWN, unpacked=[shipped])  # a rollback would have needed it
    await _play(trial, raftfs_python=f"{_OTHER}/bin/python3", raftfs_releases_kept=1)
    await _expect(trial, running=_OTHER, unpacked=[])
    await _play(trial)
    await _expect(trial, running=shipped, unpacked=[shipped])
    await trial.wait_for_writes()


async def _check_integration(trial: Scenario) -> None:
    machine = trial.site.machine(_HOST)
    token = machine.root / "root/root.token"
    token.touch(0o600)
    token.write_text((trial.site.trust.folder / "root.token").read_text())
    raftfs = f"raftfs --endpoint {trial.site.cluster.urls[_HOST]} --token @/root/root.token"
    ca = "/etc/raftfs/tls/ca.crt"
    await asyncio.to_thread(python_checks.check_host_cas, machine, raftfs, ca)
    await asyncio.to_thread(python_checks.check_line_editing, trial.fleet, machine, raftfs, ca)
    token.unlink()


async def _play(trial: Scenario, *, must_fail: bool = False, **variables: Any) -> PlaybookResult:
    return await trial.site.play("site.yml", "--limit", _HOST, hosts={_HOST: variables}, must_fail=must_fail)


async def _expect(trial: Scenario, *, running: str, unpacked: list[str]) -> None:
    if (found := await checks.node_python(trial.site, _HOST)) != running:
        raise CheckFailed(f"the node runs on {found}, instead of {running}")
    homes = (await trial.site.run(_HOST, "find /opt/raftfs/python -mindepth 1 -maxdepth 1")).split()
    if homes != unpacked:
        raise CheckFailed(f"the host has the interpreters {homes}, instead of {unpacked}")
