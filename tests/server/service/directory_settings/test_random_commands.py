"""Without the permission, no sequence of file operations removes a kept or locked version, or lifts a quota.

Random commands pass the leader's checks and the real state machine, alone, in transactions and concurrently.
"""

import asyncio
import math
import random
import shutil
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs import errors
from raftfs.common import paths
from raftfs.server.service.caller import Caller
from raftfs.server.service.proposals import raise_if_rejected
from raftfs.server.state import commands as c
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.history import read_locked_versions
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.version_tables.history_policies import list_history_policies_in
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.service.directory_settings.site import APP, POLICIES, QUOTA, Site, populated_site
from tests.support.seeds import choose_seed

DIRECTORIES = (
    *POLICIES, QUOTA, "/bucket/reports", "/bucket/reports/logs", "/bucket/work", "/bucket/new", "/plain/team",
    "/plain/home", "/plain/new", "/plain/new/books", "/plain/prod/sub", "/plain/staging/books", "/locked/a",
    "/locked/b", "/plain", "/other",
)  # fmt: skip
STEPS = 30
YEAR_S = 365 * 86400


class Workload:
    """Generates commands. Those of one step use few directories, so that they affect each other."""

    def __init__(self, site: Site, seed: int, directories: Sequence[str]) -> None:
        self._site = site
        self._all_directories = directories
        self._random = random.Random(seed)
        self._directories = list[str]()

    def step(self) -> list[list[c.Command]]:
        """Return the operations of some concurrent requests."""
        self._directories = self._random.choices(self._all_directories, k=self._random.choice((1, 2, 2, 3, 3)))
        if self._random.random() < 0.3:  # each operation is sent before the previous one is applied
            return [[operation] for operation in self._request()]
        requests = self._random.choice((1, 1, 2, 3))
        return [self._request() for _ in range(requests)]

    def _request(self) -> list[c.Command]:
        parts = self._random.choice((1, 1, 2, 3))
        return [operation for _ in range(parts) for operation in self._operations()]

    def _operations(self) -> list[c.Command]:
        first = self._random.choice(self._directories)
        second = self._random.choice(self._directories)
        file = f"{first}/f"
        choices: list[list[c.Command]] = [
            [self._site.write(file)],
            [self._site.write(file)],
            [c.Remove(file, "file")],
            [c.Rename(file, f"{second}/f", replace=True, parents=True)],
            [c.Undelete(file, replace=True, parents=True)],
            [c.MakeDirectory(first, parents=True, exist_ok=True)],
            [c.Remove(first, "directory")],
            [c.Remove(first, recursive=True)],
            [c.Remove(first, recursive=True), c.MakeDirectory(first)],
            [c.Rename(first, second, parents=True)],
            [c.Rename(first, second, replace=True, parents=True)],
            [c.Rename(first, second, replace=True, parents=True), c.MakeDirectory(first, exist_ok=True)],
            [c.Rename(first, f"{first}~"), c.Rename(second, first), c.Rename(f"{first}~", second)],
            [c.Rename(first, "/plain/hop"), c.Rename("/plain/hop", second, replace=True, parents=True)],
            [c.Rename(first, second, replace=True, parents=True), c.Remove(f"{second}/f", "file")],
            [c.Copy(first, second, replace=True, parents=True)],
            [c.Undelete(first, target=second, replace=True, parents=True)],
        ]
        return self._random.choice(choices)


class Promises:
    """What the settings have promised so far. A version is identified by its size."""

    def __init__(self, site: Site) -> None:
        self._reader = site.reader
        self._policies = self._load_policies()
        self._limits = {f"{path}/f": self._versions_kept(f"{path}/f") for path in DIRECTORIES}
        self._protected = set[int]()
        self._locked = set[tuple[str, int]]()

    def find_broken(self) -> str | None:
        self._policies = self._load_policies()
        protected = {size for path, size in self._versions() if self._versions_kept(path) == math.inf}
        if not self._protected <= protected:
            return "a kept version is gone"
        self._protected = protected
        versions, _ = self._reader.run_query(read_locked_versions, "/locked", limit=1000)
        locked = {(one.stat.path, one.stat.size) for one in versions}
        if not self._locked <= locked:
            return "a locked version is gone"
        self._locked = locked
        for path, limit in self._limits.items():
            if self._versions_kept(path) < limit:
                return f"{path} has a shorter history"
        quota = self._reader.run_query(load_quota, QUOTA)
        if quota is None or quota.files_max is None:
            return "the quota is lifted"
        return None

    def _load_policies(self) -> dict[str, c.HistoryPolicy]:
        return {
            one.path: one.policy
            for one in self._reader.run_query(list_history_policies_in, paths.ROOT)
            if one.ended_ms is None
        }

    def _versions_kept(self, file: str) -> float:
        for directory in paths.ancestors(file):
            if policy := self._policies.get(directory):
                return math.inf if policy.versions is None else policy.versions
        return 0

    def _versions(self) -> Iterator[tuple[str, int]]:
        """Yield the path and size of each current or kept version."""
        kept = "SELECT path, size FROM kept_version WHERE content IS NOT NULL"
        yield from self._reader.run_query(lambda db: db.execute(kept).fetchall())
        for entry in self._reader.run_query(list_entries, paths.ROOT, limit=10_000, recursive=True).entries:
            if not entry.is_directory:
                yield entry.path, entry.size


async def send_checked(site: Site, caller: Caller, operations: list[c.Command]) -> None:
    await site.run(caller, *operations)


async def send_unchecked(site: Site, caller: Caller, operations: list[c.Command]) -> None:
    """Require only the permissions for the paths that the command names."""
    command = c.Transaction([], operations)
    with site.cluster.leader.access.acting_as(caller):
        site.cluster.leader.access.authorize(command)
    envelope = c.Envelope(command, site.cluster.clock.wall_ms(), token=caller.token)
    raise_if_rejected(await site.consensus.propose(c.encode(envelope), timeout_s=30))


async def find_violation(
    folder: Path,
    seed: int,
    send: Callable[[Site, Caller, list[c.Command]], Awaitable[None]] = send_checked,
    applied: Counter[type] | None = None,
    directories: Sequence[str] = DIRECTORIES,
) -> str | None:
    async with populated_site(folder / str(seed)) as site:
        caller = await site.caller(APP)
        workload = Workload(site, seed, directories)
        promises = Promises(site)
        assert promises.find_broken() is None

        async def attempt(operations: list[c.Command]) -> None:
            with suppress(errors.RaftfsError):
                await send(site, caller, operations)
                if applied is not None:
                    applied.update(map(type, operations))
            check_tables(site.reader)

        for _ in range(STEPS):
            requests = workload.step()
            await asyncio.gather(*map(attempt, requests))
            if broken := promises.find_broken():
                print(f"seed {seed}: {broken} after {requests}")
                return broken
        site.cluster.clock.advance(YEAR_S / 2)
        while (await site.run(None, c.Prune())).pruned:
            pass
        return promises.find_broken()


@pytest.mark.parametrize("sequences", [20, pytest.param(1000, marks=[pytest.mark.deep, pytest.mark.timeout(1800)])])
async def test_no_sequence_of_file_operations_breaks_a_promise(tmp_path: Path, sequences: int) -> None:
    first = choose_seed()
    applied = Counter[type]()
    for seed in range(first, first + sequences):
        assert await find_violation(tmp_path, seed, applied=applied) is None, f"seed {seed}"
        shutil.rmtree(tmp_path / str(seed))
    for kind in (c.Rename, c.Remove, c.Copy, c.Undelete):
        assert applied[kind] >= sequences / 2, "the workload is rejected too often to show anything"


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("directories", "violation"),
    [
        (["/bucket/scratch", "/bucket/reports"], "a kept version is gone"),
        (["/plain/team", "/plain/new"], "/plain/team/books/f has a shorter history"),
        (["/plain/home"], "the quota is lifted"),
    ],
)
async def test_the_sequences_find_what_the_leader_must_prevent(
    tmp_path: Path, directories: list[str], violation: str
) -> None:
    for seed in range(30):
        if await find_violation(tmp_path, seed, send_unchecked, directories=directories) == violation:
            return
    pytest.fail(f"no sequence has found that {violation}")
