"""Target resolution for ``put``, ``get``, ``mv`` and ``cp``, which follows the rules of cp."""

from pathlib import Path

import pytest

from raftfs.errors import InvalidPath, InvalidRequest, IsADirectory
from raftfs_cli.arguments import targets
from raftfs_cli.arguments.targets import PlannedUpload


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.txt").write_text("a")
    (tmp_path / "dir").mkdir()
    return tmp_path


def _plan_targets(
    sources: list[str], target: str, *, into: bool = False, recursive: bool = False
) -> list[tuple[str, bool]]:
    plan = targets.plan_uploads(sources, target, into=into, recursive=recursive)
    return [(upload.target, upload.is_directory) for upload in plan]


@pytest.mark.parametrize(
    ("words", "default", "expected"),
    [
        (["a"], "/", (["a"], "/")),
        (["a", "/x"], "/", (["a"], "/x")),
        (["a", "b", "/x/"], ".", (["a", "b"], "/x/")),
    ],
)
def test_last_of_several_arguments_is_the_target(
    words: list[str], default: str, expected: tuple[list[str], str]
) -> None:
    assert targets.split_sources_and_target(words, default) == expected


@pytest.mark.parametrize(
    ("sources", "target", "into"),
    [(["a"], "/x", False), (["a"], "/x/", True), (["a", "b"], "/x", True), (["a"], "", True), (["a"], "/", True)],
)
def test_trailing_slash_or_several_sources_imply_a_directory_target(
    sources: list[str], target: str, into: bool
) -> None:
    assert targets.target_must_be_directory(sources, target) is into


def test_file_takes_the_target_name_or_is_placed_inside_the_target(here: Path) -> None:
    assert _plan_targets(["a.txt"], "/x") == [("/x", False)]
    assert _plan_targets(["a.txt"], "x/", into=True) == [("/x/a.txt", False)]
    assert _plan_targets([str(here / "a.txt")], "/", into=True) == [("/a.txt", False)]
    assert _plan_targets(["./dir/../a.txt"], "/x/", into=True) == [("/x/a.txt", False)]


@pytest.mark.parametrize(
    ("source", "target"), [("dir", "/x/dir"), ("dir/", "/x/dir"), ("dir/.", "/x"), (".", "/x"), ("dir/..", "/x")]
)
def test_trailing_dot_uploads_the_contents_instead_of_the_directory(here: Path, source: str, target: str) -> None:
    assert _plan_targets([source], "/x", into=True, recursive=True) == [(target, True)]


def test_directory_source_requires_recursive(here: Path) -> None:
    with pytest.raises(IsADirectory, match="dir is a directory"):
        _plan_targets(["a.txt", "dir"], "/x", into=True)


def test_planning_fails_if_any_source_is_missing(here: Path) -> None:
    with pytest.raises(FileNotFoundError):
        _plan_targets(["a.txt", "gone"], "/x", into=True)


def test_two_sources_with_the_same_target_are_rejected(here: Path) -> None:
    (here / "dir" / "a.txt").write_text("other")
    with pytest.raises(InvalidRequest, match=r"two sources have the same destination /x/a\.txt"):
        _plan_targets(["a.txt", "dir/a.txt"], "/x", into=True)


def test_stdin_source_requires_a_full_target_path() -> None:
    assert targets.plan_uploads(["-"], "/x", into=False, recursive=False) == [
        PlannedUpload("-", "/x", is_directory=False)
    ]
    with pytest.raises(InvalidRequest, match="no file name"):
        targets.plan_uploads(["-"], "/x", into=True, recursive=False)


def test_invalid_target_path_is_rejected_during_planning(here: Path) -> None:
    with pytest.raises(InvalidPath):
        _plan_targets(["a.txt"], "/x/../y")


def test_remote_target_follows_cp_rules_and_rejects_the_root() -> None:
    assert targets.resolve_store_target("/a/b", "/x", into=False) == "/x"
    assert targets.resolve_store_target("a/b/", "/x/", into=True) == "/x/b"
    with pytest.raises(InvalidRequest, match="root"):
        targets.resolve_store_target("/", "/x", into=True)


def test_local_target_of_a_download_follows_cp_rules() -> None:
    assert targets.resolve_local_target("/a/b", "out", into=False) == Path("out")
    assert targets.resolve_local_target("/a/b", "out/", into=True) == Path("out/b")
    assert targets.resolve_local_target("/", "out", into=True) == Path("out")


@pytest.mark.parametrize("word", ["a.txt", "dir", "dir/", "./a.txt", "."])
def test_existing_local_path_is_rejected_as_a_store_path(here: Path, word: str) -> None:
    for words in ([word, "/x"], ["/x", word]):
        with pytest.raises(InvalidRequest, match=r"raftfs put.*raftfs get"):
            targets.reject_local_paths(words)


def test_absolute_and_nonlocal_paths_are_accepted_as_store_paths(here: Path) -> None:
    targets.reject_local_paths(["/a.txt", "b.txt", "box/a.txt", ""])


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["a.txt", "b.txt"], True),
        (["a.txt", "gone", "b.txt"], True),
        (["dir", "other/"], True),
        (["a.txt", "./a.txt"], False),
        (["a.txt", "dir"], False),
        (["a.txt", "c.txt"], False),
        (["a.txt", "/b.txt"], False),
        (["-", "b.txt"], False),
    ],
)
def test_target_that_looks_like_another_source_is_detected(here: Path, words: list[str], expected: bool) -> None:
    (here / "b.txt").touch()
    (here / "other").mkdir()
    assert targets.target_looks_like_source(words[:-1], words[-1]) is expected
