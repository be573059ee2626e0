"""Updating a section gives the same segments as writing it from scratch."""

import random
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from raftfs.common.paths import tree_order_key
from raftfs.copying.backup.archive.manifest import BackupChunk, FileLine, SegmentLine
from raftfs.copying.backup.archive.segments import SectionWriter
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.copying.backup.changed_paths import ChangedPaths

CHUNK = BackupChunk("0" * 64, 1)


def write_section(
    target: BackupDirectory, base: Sequence[SegmentLine], files: dict[str, int], paths: list[str], trees: list[str]
) -> list[SegmentLine]:
    """``files`` has the number of chunks of each."""
    prefixes = tuple(f"{top.rstrip('/')}/" for top in trees)
    selected = [path for path in files if path in paths or path.startswith(prefixes)]
    with closing(ChangedPaths()) as changed:
        changed.add_paths(paths)
        changed.add_trees(trees)
        writer = SectionWriter(target, "tree", base, changed)
        for path in sorted(selected, key=tree_order_key):
            writer.add([(path, FileLine(path, 1, 1, 1, files[path], None, {}, [CHUNK] * files[path]))])
        return writer.finish()


def test_updated_section_equals_a_new_one(tmp_path: Path) -> None:
    rng = random.Random(1)
    names = [f"/{top}/{number}" for top in ("a", "a.b", "b", "c", "d") for number in range(4000)]
    files = dict.fromkeys(rng.sample(names, 16_000), 0)
    with closing(BackupDirectory.open_or_create(tmp_path / "b", "test")) as target:
        section = write_section(target, [], files, [], ["/"])
        assert len(section) > 1
        large = rng.choice(names)
        for removed in ("/a", "/d", "/none"):
            paths = [*rng.sample(names, 20), large, f"/z{removed}"]
            files = {path: chunks for path, chunks in files.items() if not path.startswith(f"{removed}/")}
            for path in paths:
                files[path] = rng.randrange(3)
            del files[paths[0]]
            large = paths[1]
            files[large] = 9000  # takes several segments
            section = write_section(target, section, files, paths, [removed])
            assert section == write_section(target, [], files, [], ["/"])
            assert sum(one.size for one in section) == sum(files.values())
