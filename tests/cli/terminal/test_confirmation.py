"""The questions before a command shortens the history or a protection, on a real terminal and in scripts."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftfs.testing import LocalCluster
from raftfs_cli.terminal.exit_codes import INTERRUPTED
from tests.cli.conftest import Raftfs
from tests.cli.terminal.typed_answers import QUESTION, terminal

MONTH_S = 30 * 86_400


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def history_age_s(raftfs: Raftfs) -> Iterator[Callable[[], int]]:
    yield lambda: int(json.loads(raftfs("cluster", "settings", "--json").out)["history_age_s"])
    raftfs("cluster", "settings", "history_age_s=", "history_versions=")


@pytest.mark.parametrize("words", [("cluster", "settings", "history_age_s=6m"), ("apply", "store.toml")])
def test_six_minutes_of_history(
    raftfs: Raftfs, home: Path, history_age_s: Callable[[], int], words: tuple[str, ...]
) -> None:
    (home / "store.toml").write_text('[settings]\nhistory_age_s = "6m"\n')
    with terminal(""):
        declined = raftfs(*words)
    assert (declined.code, history_age_s()) == (INTERRUPTED, MONTH_S)
    assert "6mo for months" in declined.err
    assert "from 30d to 6min" in declined.err
    with terminal("y"):
        assert (raftfs(*words).code, history_age_s()) == (0, 360)
    raftfs("cluster", "settings", "history_age_s=")
    script = raftfs(*words)
    assert (script.code, history_age_s()) == (0, 360)
    assert "6mo for months" in script.err


def test_only_harmful_changes_ask(raftfs: Raftfs, history_age_s: Callable[[], int]) -> None:
    raftfs("mkdir", "/worm")
    raftfs("retention", "enable", "/worm")
    raftfs("put", __file__, "/worm/file")
    raftfs("cluster", "settings", "history_age_s=1y")
    for command in (
        "cluster settings history_age_s=0",
        "cluster settings history_age_s=",
        "cluster settings history_versions=1",
        "cluster settings snapshot_keep_s=1d",
        "lifecycle set /worm --history 1h",
        "lifecycle set /worm --keep 1",
        "retention set /worm/file governance 6m",
        "snapshot create short --expires 6m",
    ):
        with terminal("n"):
            done = raftfs(*command.split())
        assert (done.code, QUESTION in done.err) == (INTERRUPTED, True), command
    assert history_age_s() == 365 * 86_400
    for command in (
        "cluster settings history_age_s=7mo session_s=30m",
        "cluster settings history_versions=1 --yes",
        "lifecycle set /worm --expire 7d",
        "retention set /worm/file governance 1h30m",
        "snapshot create long --expires 6mo",
    ):
        with terminal("n"):
            done = raftfs(*command.split())
        assert (done.code, done.err) == (0, ""), command
