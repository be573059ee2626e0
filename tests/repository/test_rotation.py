"""CI reaches every deep test in turn."""

import pytest

from tests.repository.collection import collect
from tests.rotation import COLLECT_DEEP, EXCLUDED, SHARES, SLICES, command_of, slice_of_commit


@pytest.mark.cluster  # imports all tests
def test_every_deep_case_is_in_exactly_one_slice_unless_it_is_excluded() -> None:
    deep = collect("-m", "pytest", *COLLECT_DEEP, "tests")
    assert any(case.startswith("tests/system/recovery/") for case in deep)
    slices = [share.select(deep) for share in SHARES]
    assert all(slices)
    excluded = [[case for case in deep if case.startswith(prefix)] for prefix in EXCLUDED]
    assert [len(cases) for cases in excluded] == [1] * len(EXCLUDED)
    assert sorted(case for cases in slices + excluded for case in cases) == sorted(deep)

    _, *arguments = command_of(1)
    assert sorted(collect(*arguments)) == slices[1]


def test_slices_are_reached_in_turn_even_if_ci_sees_only_every_nth_commit() -> None:
    for stride in range(1, len(SLICES)):
        assert sorted(slice_of_commit(1000 + run * stride) for run in SLICES) == list(SLICES)
