"""The ``-o`` options and ``--status`` of ``raftfs mount``, which need no cluster."""

from pathlib import Path

import pytest

from raftfs.errors import ConfigError
from raftfs_cli.commands.servers.mount import _parse_options
from raftfs_cli.main import run


@pytest.mark.parametrize(("options", "soft"), [("soft,hard", False), ("hard,soft", True), ("soft", True), ("", False)])
def test_last_of_hard_and_soft_wins(options: str, soft: bool) -> None:
    assert _parse_options(options).soft is soft


@pytest.mark.parametrize("option", ["writeback=0", "soft=no", "allow_other=false"])
def test_flag_with_a_false_value_is_rejected_instead_of_enabled(option: str) -> None:
    with pytest.raises(ConfigError, match=f"-o {option}: this option takes no value"):
        _parse_options(option)


def test_status_reports_an_unreadable_directory_of_unsaved_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    unsaved = tmp_path / "raftfs" / "unsaved"
    unsaved.parent.mkdir()
    unsaved.symlink_to(unsaved)  # unlike permissions, a loop also stops root
    assert run(["mount", "--status"]) != 0
    out, err = capfd.readouterr()
    assert out == ""
    assert str(unsaved) in err
