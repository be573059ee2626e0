"""The source edits from which the deploy test derives its releases still apply to this code."""

from pathlib import Path

from tests.deploy.harness.wheels import BAD_EDITS
from tests.support.next_release import EARLY_UPGRADE, NEXT_EDITS, build_release


def test_release_edits_still_apply_to_the_code(tmp_path: Path) -> None:
    build_release(tmp_path / "bad", *BAD_EDITS)
    build_release(tmp_path / "next", *NEXT_EDITS, EARLY_UPGRADE)
