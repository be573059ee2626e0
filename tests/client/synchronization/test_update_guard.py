"""A sync with ``update`` keeps a file that is written in the target after the comparison."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import Client, limits
from raftfs.client import Progress

LATE = ["added", "changed", "large"]
EXPECTED = {"a-first": b"source", "added": b"edited", "changed": b"edited", "large": b"edited", "untouched": b"source"}


def write_tree(top: Path, files: dict[str, bytes], time_s: int) -> None:
    top.mkdir()
    for name, data in files.items():
        (top / name).write_bytes(data)
        os.utime(top / name, (time_s, time_s))


def edit_on_first_progress(write: Callable[[str], object]) -> Callable[[Progress], None]:
    waiting = list(LATE)

    def report(_: Progress) -> None:
        while waiting:
            write(waiting.pop())

    return report


@pytest.mark.sample(2)
@pytest.mark.parametrize("direction", ["put", "get", "copy", "copy to another cluster"])
def test_update_keeps_files_that_are_written_during_the_run(
    direction: str, blocking: Client, other_url: str, folder: str, tmp_path: Path
) -> None:
    source = tmp_path / "source"
    target = tmp_path / "target"
    large = bytes(limits.CLIENT_COMPARED_BYTES_MIN)
    write_tree(source, dict.fromkeys(EXPECTED, b"source") | {"a-first": large, "large": large}, 2_000)
    write_tree(target, dict.fromkeys(["a-first", "changed", "large", "untouched"], b"old"), 1_000)
    blocking.sync.put(source, f"{folder}/source")
    with Client(other_url if "another" in direction else blocking.options.endpoints[0]) as store:
        store.sync.put(target, f"{folder}/target")
        edit = edit_on_first_progress(lambda name: store.write(f"{folder}/target/{name}", b"edited"))
        if direction == "put":
            done = blocking.sync.put(source, f"{folder}/target", update=True, progress=edit, concurrency=1)
        elif direction == "get":
            edit = edit_on_first_progress(lambda name: (target / name).write_bytes(b"edited"))
            done = blocking.sync.get(f"{folder}/source", target, update=True, progress=edit, concurrency=1)
        else:
            done = blocking.sync.copy(
                f"{folder}/source", f"{folder}/target", to=store, update=True, progress=edit, concurrency=1
            )
        if direction != "get":
            store.sync.get(f"{folder}/target", target)
    assert {path.name: path.read_bytes() for path in target.iterdir()} == EXPECTED | {"a-first": large}
    assert done.newer == LATE
    assert done.changed == ["a-first", "untouched"]
    assert done.added == []
