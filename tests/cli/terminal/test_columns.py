"""Tables stay aligned with characters that take two cells, or none."""

from raftfs_cli.terminal.output import align_columns


def test_columns_are_as_wide_as_a_terminal_shows_them() -> None:
    rows = [("日本語", 1), ("e\u0301", 22), ("abc", 333)]
    assert align_columns(rows, right=[1]) == ["日本語    1", "e\u0301        22", "abc     333"]
