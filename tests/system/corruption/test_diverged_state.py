"""A node whose database has valid checksums but different content is detected by its state hashes."""

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.server.state import StateMachine
from raftfs.testing.ports import free_block
from tests.system.corruption.cluster import NAMES, Ledger, node_group


def _delete_file_row(data_dir: Path, name: str) -> None:
    """Simulate a state machine bug: delete a file's row, leaving the checksums valid."""
    with closing(StateMachine(data_dir / "state.db")) as state:
        assert state._db.execute("DELETE FROM dirent WHERE name = ?", (name,)).rowcount == 1


@pytest.mark.sample(1)
@pytest.mark.parametrize("leads", [False, True])
async def test_node_with_a_diverged_state_is_repaired(tmp_path: Path, leads: bool) -> None:
    """The diverged node may be the leader. Writes acknowledged in the meantime are preserved."""
    ledger = Ledger()
    async with node_group(tmp_path, free_block()) as group:
        for name in NAMES:
            await group.start(name)
        await group.wait_converged(*NAMES)
        for number in range(5):
            assert await group.put("n1", f"/f{number}", b"old", ledger, f"old-{number}")
        await group.wait_converged(*NAMES)
        await group.stop("n3")
        _delete_file_row(group.data_dir("n3"), "f0")
        await group.start("n3")
        await group.wait_converged(*NAMES)  # the divergence has not affected the hashes yet
        assert await group.get("n3", "/f0", "stale") == 404
        if leads:
            async with AsyncClient(group.urls["n1"]) as client:
                await client.admin.cluster.transfer("n3")
        first = group.running_node("n3").service
        for number in range(5):  # the others replace a file where n3 creates one
            await group.put("n1", f"/f{number}", b"new", ledger, f"new-{number}")
        while group.running_node("n3").service is first:  # noqa: ASYNC110  # it restarts from a state snapshot
            await asyncio.sleep(0.01)
        await group.wait_converged(*NAMES)
        for name in NAMES:
            for path in ledger.acknowledged:
                assert await group.get(name, path, "linearizable") in ledger.possible_contents(path)
        (damage,) = group.running_node("n3").service.scrub.report().damages
        assert "state database differs from that of n1, n2 at log entry" in damage.what
        assert damage.repaired_from in ("n1", "n2")
