"""``raftfs cluster cors``."""

from tests.cli.conftest import Raftfs


def test_default_origins_are_set_shown_and_turned_off(raftfs: Raftfs) -> None:
    assert raftfs("cluster", "cors", "https://a.example", "http://*:3000").code == 0
    assert "not an origin" in raftfs("cluster", "cors", "a.example").err
    assert raftfs("cluster", "cors").out == "https://a.example\nhttp://*:3000\n"
    assert raftfs("cluster", "cors", "--off").out == "off\n"
