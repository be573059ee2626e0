"""Names are printed unchanged, except for characters that would control the terminal or break a line."""

import pytest

from raftfs_cli.terminal.file_names import printable


@pytest.mark.parametrize(
    "name",
    [
        "Screenshot at 2.06.27\u202fPM.png",
        "全角\u3000名.txt",
        "\U0001f468\u200d\U0001f469.png",
        "no\u00a0break",
        "می\u200cخواهم \u200fא",
        "soft\u00adhyphen",
        "e\u0301",
        "\ue000",
    ],
)
def test_ordinary_unicode_names_are_not_escaped(name: str) -> None:
    assert printable(name) == name


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("a\x1b[2Jb", "a\\x1b[2Jb"),
        ("a\rb\x07\x7f", "a\\rb\\x07\\x7f"),
        ("a\x9b2Jb\x85", "a\\x9b2Jb\\x85"),
        ("a\u2028b\u2029", "a\\u2028b\\u2029"),
        ("invoice\u202efdp.exe", "invoice\\u202efdp.exe"),
        ("a\u2067b", "a\\u2067b"),
        ("\udcff", "\\udcff"),
    ],
)
def test_control_characters_and_line_separators_are_escaped(name: str, shown: str) -> None:
    assert printable(name) == shown


def test_allowed_characters_are_not_escaped() -> None:
    assert printable("a\tb\nc") == "a\tb\nc"
    assert printable("a\tb\nc", allowed="\t") == "a\tb\\nc"
