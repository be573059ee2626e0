"""Short power cut runs against unmodified nodes, and against nodes that skip a required fsync.

They need root and FUSE, and take minutes: ``scripts/deep.sh power``.
"""

import re
from pathlib import Path

import pytest

from tests.fault_injection.nemesis import Report
from tests.fault_injection.nemesis.machine import clean_up
from tests.fault_injection.powercut.run import PowerCutOptions, run
from tests.system.powercut import gradual_node
from tests.system.powercut.requirements import NEEDS_ROOT

BROKEN = Path(__file__).parent / "broken"
PLANTED = ("journal_unsynced", "names_unsynced", "chunks_unsynced", "chunk_names_unsynced", "votes_unsynced")

SEED, ROUNDS = 7, 12

pytestmark = NEEDS_ROOT


def _run(tmp_path: Path, rounds: int, script: Path | None, seed: int, *, move_chunks: bool = False) -> Report:
    report = run(
        PowerCutOptions(seed, rounds=rounds, folder=tmp_path / f"{seed}", node_script=script, move_chunks=move_chunks)
    )
    print(f"seed {seed}: {report.verdict}, {report.outcomes}, {report.faults}, {report.complaints[:1]}")
    return report


def test_power_cuts_lose_no_acknowledged_write(tmp_path: Path) -> None:
    clean_up()  # leftovers of other, dead runs
    report = _run(tmp_path, ROUNDS, None, SEED)
    print(*report.schedule, sep="\n")
    assert report.verdict == "clean", report.complaints
    assert clean_up() == [], "this one has left something behind"


def test_power_cuts_lose_nothing_while_chunks_move(tmp_path: Path) -> None:
    report = _run(tmp_path, ROUNDS, None, SEED + 1, move_chunks=True)
    print(*report.schedule, sep="\n")
    assert report.verdict == "clean", report.complaints


def test_power_cuts_lose_nothing_with_separate_chunk_disks(tmp_path: Path) -> None:
    report = run(PowerCutOptions(SEED + 2, rounds=5, folder=tmp_path, chunk_disks=True))
    print(*report.schedule, sep="\n")
    assert report.verdict == "clean", report.complaints
    assert any(tmp_path.glob("disks/n1-inner/*/??/*")), "no chunk has reached the second disk"


def test_power_cuts_lose_nothing_during_gradual_checkpoints(tmp_path: Path) -> None:
    report = run(PowerCutOptions(SEED + 3, rounds=6, folder=tmp_path, node_script=Path(gradual_node.__file__)))
    assert report.verdict == "clean", report.complaints
    checkpoints = sum(log.read_text().count(gradual_node.MESSAGE) for log in tmp_path.rglob("n?.log"))
    print(f"{checkpoints} gradual checkpoints")
    assert checkpoints >= 5


@pytest.mark.parametrize("name", PLANTED)
def test_power_cuts_catch_a_node_that_skips_an_fsync(name: str, tmp_path: Path) -> None:
    for seed in range(1, 6):  # the timing of cuts is random, so it may take more than one run
        report = _run(tmp_path, 6, BROKEN / f"{name}.py", seed)
        if report.verdict == "violated" and not any(re.search("too little|too few", one) for one in report.complaints):
            return
    pytest.fail("five runs did not catch it")
