"""The source edits from which the deploy test derives its releases still apply to this code."""

from __future__ import annotations

from pathlib import Path

from tests.deploy.harness.wheels import BAD
from tests.support.next_release import HASTY, NEXT, make_release


def test_the_edits_fit_the_code(tmp_path: Path) -> None:
    make_release(tmp_path / "bad", *BAD)
    make_release(tmp_path / "next", *NEXT, HASTY)
