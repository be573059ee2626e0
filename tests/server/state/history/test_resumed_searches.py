"""Searches that skip or pause give the same results as those that read everything at once."""

import random
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftfs.server.state import commands as c
from raftfs.server.state.queries.history_gaps import find_history_gaps
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.version_tables.kept_versions import has_keeping_jobs
from tests.server.state.driver import CheckedDriver, Driver, open_test_machine

NAMES = ("a", "a-b", "a.b", "a0", ".a", "a b")
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 4))]


@pytest.mark.parametrize("seed", SEEDS)
def test_forgetting_across_gaps_restores_the_same_versions(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    with Driver(tmp_path / "plain.db") as plain, CheckedDriver(tmp_path / "skipping.db") as skipping:
        used_gaps = 0

        def do(command: c.Command) -> int:
            nonlocal used_gaps
            expected = plain.do(command)
            if isinstance(command, c.Forget):
                command = replace(command, gaps=skipping.reader.run_query(find_history_gaps, command))
                used_gaps += len(command.gaps)
            assert skipping.do(command) == expected
            return expected.revision

        put = c.CommitFile("/d/f", 1, b"x", parents=True)
        visible = []
        for _ in range(6):
            visible.append(do(put))
            if rng.random() < 0.6:
                visible.append(do(c.Remove(rng.choice(["/d", "/d/f"]), recursive=True)))
            written = [do(put) for _ in range(rng.choice([0, 20]))]
            do(c.Forget("/d/f", [*written, do(put)]))
            for _ in range(rng.choice([0, 18])):
                do(c.Forget("/d/f", [do(put)]))
        while visible:
            do(c.Forget("/d/f", visible[-rng.choice([1, 2]) :]))
            visible.pop()
            assert skipping.reader.run_query(list_path_history, "/d/f", limit=100) == plain.reader.run_query(
                list_path_history, "/d/f", limit=100
            )
        assert used_gaps


@pytest.mark.parametrize("seed", SEEDS)
def test_keeping_job_in_tiny_steps_keeps_every_version(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    open_machine = partial(open_test_machine, keeping_rows_per_command=1, keeping_rows_per_prune=1)
    with CheckedDriver(tmp_path / "state.db", open_machine) as store:
        written = set()
        for _ in range(80):
            path = "/top/" + "/".join(rng.choices(NAMES, [8, 1, 1, 1, 1, 1], k=rng.randint(1, 3)))
            store.do(c.Remove(path, recursive=True))
            if (result := store.put(path, b"x", parents=True)).stat is not None:
                written.add((path, result.revision))
            if rng.random() < 0.5:
                store.do(c.Remove("/top/a", recursive=True))
        current = {(one.path, one.revision) for one in store.all_entries("/top", recursive=True)}
        assert store.do(c.SetHistoryPolicy("/top", c.HistoryPolicy())).code is c.Code.OK
        while store.reader.run_query(has_keeping_jobs):
            store.do(c.Prune())
        query = "SELECT path, rev_from FROM kept_version WHERE content IS NOT NULL"
        assert sorted(store.reader.run_query(lambda db: db.execute(query).fetchall())) == sorted(written - current)
