"""The two-site nemesis detects deliberately broken replicators. It needs root: run ``scripts/deep.sh sites``."""

from pathlib import Path

import pytest

from tests.copying.replication.nemesis import run

pytestmark = pytest.mark.deep


@pytest.mark.parametrize(
    ("name", "complaint"),
    [
        ("partial_changes_visible", "the target differs from revision"),
        ("no_failback_merge", "acknowledged writes are lost"),
    ],
)
def test_nemesis_detects_a_broken_replicator(name, complaint, tmp_path):
    with pytest.raises(AssertionError, match=complaint):
        run(1, 20, tmp_path, Path(__file__).parent / "broken" / f"{name}.py")
