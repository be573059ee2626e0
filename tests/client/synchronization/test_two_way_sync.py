"""Two-way sync: no change is lost, and no deleted file reappears."""

import itertools
import os
import random
import shutil
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs.client.synchronization.two_way import SyncAction, decide
from raftfs.common.disk.file_attributes import is_executable
from tests.support.stages import quick_first


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def read(top: Path) -> dict[str, str | None]:
    """Return the content of each file, and None for each directory."""
    return {
        path.relative_to(top).as_posix(): path.read_text() if path.is_file() else None
        for path in sorted(top.rglob("*"))
    }


async def test_changes_propagate_in_both_directions(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    here = tmp_path / "here"
    here.mkdir()
    (here / "a").write_text("a")
    (here / "sub" / "empty").mkdir(parents=True)
    await fs.write(f"{folder}/there/b", b"b", parents=True)
    first = await fs.sync.both(here, folder)
    assert (first.sent, first.fetched, first.unchanged) == (["a"], ["there/b"], 0)
    assert read(here) == {"a": "a", "sub": None, "sub/empty": None, "there": None, "there/b": "b"}
    assert await fs.isdir(f"{folder}/sub/empty")

    (here / "a").unlink()
    (here / "there" / "b").write_text("B")
    (here / "there" / "b").chmod(0o755)
    await fs.write(f"{folder}/new", b"new")
    await fs.remove(f"{folder}/sub", recursive=True)
    planned = await fs.sync.both(here, folder, dry_run=True)
    done = await fs.sync.both(here, folder)
    assert done == planned
    assert (done.sent, done.fetched) == (["there/b"], ["new"])
    assert (done.removed_there, done.removed_here) == (["a"], ["sub", "sub/empty"])
    assert read(here) == {"new": "new", "there": None, "there/b": "B"}
    assert await fs.read(f"{folder}/there/b") == b"B"
    (record,) = (path for path in (tmp_path / "state" / "raftfs" / "syncs").iterdir() if not path.suffix)
    record.write_bytes(b"")  # as after a power cut
    last = await fs.sync.both(here, folder)
    assert (last.sent, last.fetched, last.removed_here, last.removed_there, last.unchanged) == ([], [], [], [], 2)


async def test_conflicting_edits_keep_both_versions(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    (tmp_path / "here").mkdir()
    file = tmp_path / "here" / "plan.txt"
    file.write_text("old")
    await fs.sync.both(tmp_path / "here", folder)
    file.write_text("of this machine")
    await fs.write(f"{folder}/plan.txt", b"of the store")
    done = await fs.sync.both(tmp_path / "here", folder)
    (new,) = done.renamed.values()
    assert new.startswith("plan (")
    assert new.endswith(").txt")
    assert read(tmp_path / "here") == {"plan.txt": "of the store", new: "of this machine"}
    assert await fs.read(f"{folder}/{new}") == b"of this machine"
    assert await fs.read(f"{folder}/plan.txt") == b"of the store"


async def test_edit_wins_over_a_deletion_on_the_other_side(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    here = tmp_path / "here"
    here.mkdir()
    (here / "a").write_text("a")
    (here / "b").write_text("b")
    await fs.sync.both(here, folder)
    (here / "a").unlink()
    await fs.write(f"{folder}/a", b"A")
    (here / "b").write_text("B")
    await fs.remove(f"{folder}/b")
    await fs.sync.both(here, folder)
    assert read(here) == {"a": "A", "b": "B"}
    assert await fs.read(f"{folder}/b") == b"B"


async def test_files_changed_during_a_run_are_deferred_to_the_next_run(
    fs: AsyncClient, blocking: Client, folder: str, tmp_path: Path
) -> None:
    here = tmp_path / "here"
    here.mkdir()
    for name in ("fetched", "gone", "sent"):
        await fs.write(f"{folder}/{name}", b"old", parents=True)
    await fs.sync.both(here, folder)
    for name in ("new", "sent", "gone"):
        (here / name).write_text("changed here")
    await fs.write(f"{folder}/fetched", b"changed there")

    def write_concurrently(_: object) -> None:
        """Write during the download: after the comparison, and before the first file is replaced or uploaded."""
        if (here / "gone").exists():
            (here / "fetched").write_text("a program")
            (here / "gone").unlink()
            blocking.write(f"{folder}/new", b"another machine")
            blocking.write(f"{folder}/sent", b"another machine")

    done = await fs.sync.both(here, folder, progress=write_concurrently, on_error=lambda *_: None)
    assert (done.late, done.sent, done.fetched) == (["fetched", "gone", "new", "sent"], [], [])
    assert read(here) == {"fetched": "a program", "new": "changed here", "sent": "changed here"}
    assert {name: await fs.read(f"{folder}/{name}") for name in ("fetched", "new", "sent")} == {
        "fetched": b"changed there",
        "new": b"another machine",
        "sent": b"another machine",
    }
    assert [*(await fs.sync.both(here, folder)).renamed] == ["fetched", "new", "sent"]


async def test_files_below_an_unreadable_directory_are_not_treated_as_deleted(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    """A symbolic link loop stands in for a directory without read permission."""
    here, failed = tmp_path / "here", []
    (here / "sub" / "empty").mkdir(parents=True)
    (here / "sub" / "a").write_text("a")
    (here / "b").write_text("b")
    await fs.sync.both(here, folder)
    (here / "sub").rename(tmp_path / "sub")
    (here / "sub").symlink_to("sub")
    done = await fs.sync.both(here, folder, on_error=lambda path, _: failed.append(path))
    assert (done.removed_there, done.removed_here, failed) == ([], [], [here / "sub"])
    (here / "sub").unlink()
    (tmp_path / "sub").rename(here / "sub")
    again = await fs.sync.both(here, folder)
    assert (again.sent, again.fetched, again.removed_there, again.unchanged) == ([], [], [], 2)


async def test_emptied_local_directory_deletes_nothing_in_the_store(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "a").write_text("a")
    await fs.sync.both(tmp_path / "here", folder)
    (tmp_path / "here" / "a").unlink()
    with pytest.raises(errors.InvalidRequest, match="not mounted"):
        await fs.sync.both(tmp_path / "here", folder)
    assert await fs.exists(f"{folder}/a")


def test_decide_returns_the_expected_action_for_each_combination_of_changes() -> None:
    found = {
        (here, there, changed_here, changed_there): decide(
            local=here, remote=there, local_changed=changed_here, remote_changed=changed_there, known=True
        ).name
        for here, there, changed_here, changed_there in itertools.product((True, False), repeat=4)
        if (here or not changed_here) and (there or not changed_there)
    }
    assert found == {
        (True, True, True, True): "KEEP_BOTH",
        (True, True, True, False): "SEND",
        (True, True, False, True): "FETCH",
        (True, True, False, False): "FETCH",
        (True, False, True, False): "SEND",
        (True, False, False, False): "REMOVE_HERE",
        (False, True, False, True): "FETCH",
        (False, True, False, False): "REMOVE_THERE",
        (False, False, False, False): "NOTHING",
    }
    assert decide(local=True, remote=True, local_changed=True, remote_changed=True, known=False) is SyncAction.KEEP_BOTH
    assert decide(local=True, remote=False, local_changed=True, remote_changed=True, known=False) is SyncAction.SEND
    assert decide(local=False, remote=True, local_changed=True, remote_changed=True, known=False) is SyncAction.FETCH


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(3, range(12)))
async def test_two_machines_and_the_store_converge_after_random_changes(
    seed: int, fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    """Each text is written once, and is live until a machine that has it overwrites or deletes it. In the end, both
    machines and the store must have all live texts, and any other text only in a conflict copy."""
    rng = random.Random(seed)
    machines = [tmp_path / "one", tmp_path / "two"]
    alive, numbers = set[str](), itertools.count()
    for top in machines:
        top.mkdir()
        (top / "always").write_text("same")
    for _ in range(12):
        for _ in range(rng.randint(0, 4)):
            top = rng.choice(machines)
            path = top.joinpath(*(rng.choice("abc") for _ in range(rng.randint(1, 2))))
            if path.is_file():
                alive.discard(path.read_text())
                path.unlink()
            if not path.exists() and not path.parent.is_file() and rng.random() < 0.7:
                path.parent.mkdir(exist_ok=True)
                text = f"{next(numbers)}"
                path.write_text(text)
                alive.add(text)
        await fs.sync.both(rng.choice(machines), folder)
    for top in (*machines, *machines, *machines):
        await fs.sync.both(top, folder)
    one, two = map(read, machines)
    assert one == two
    texts = {text for text in one.values() if text not in (None, "same")}
    assert alive <= texts
    # A conflict copy is a new file, so deleting the original does not affect it.
    assert {one[name] for name in one if "(" in name} >= texts - alive
    await fs.get_tree(folder, tmp_path / "store")
    assert read(tmp_path / "store") == one
    assert not [name for name in os.listdir(machines[0]) if name.startswith(".raftfs")]


async def test_a_file_and_a_directory_replace_each_other(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    one, two = tmp_path / "one", tmp_path / "two"
    (one / "a").mkdir(parents=True)
    for name in ("a/x", "b", "stays"):
        (one / name).write_text(name)
    for top in (one, two):
        await fs.sync.both(top, folder)
    shutil.rmtree(one / "a")
    (one / "a").write_text("a file now")
    (one / "b").unlink()
    (one / "b" / "y").mkdir(parents=True)
    for top in (one, two):
        await fs.sync.both(top, folder)
    assert read(one) == read(two) == {"a": "a file now", "b": None, "b/y": None, "stays": "stays"}


async def test_clearing_the_executable_bit_is_propagated_to_the_store(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    (tmp_path / "here").mkdir()
    script = tmp_path / "here" / "script"
    for sync in (fs.sync.both, fs.sync.put):
        for mode in (0o755, 0o644):
            script.write_text(f"{sync.__name__} {mode}")
            script.chmod(mode)
            await sync(script.parent, folder)
            assert is_executable((await fs.stat(f"{folder}/script")).metadata) == (mode == 0o755)
            assert (await sync(script.parent, folder)).unchanged == 1
