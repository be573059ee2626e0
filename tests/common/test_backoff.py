"""The delays of ``Backoff``."""

from raftfs.common.backoff import Backoff


def test_delays_grow_to_their_limit() -> None:
    backoff = Backoff(1, 10, factor=3)
    assert [backoff.advance() for _ in range(5)] == [1, 3, 9, 10, 10]
    assert [backoff.delay_at(step) for step in (0, 1, 2, 3, 10_000)] == [1, 3, 9, 10, 10]


def test_reset_restores_the_immediate_first_attempt() -> None:
    backoff = Backoff(1, 3, first_at_once=True)
    for _ in range(2):
        assert [backoff.advance() for _ in range(4)] == [0, 1, 2, 3]
        backoff.reset()
