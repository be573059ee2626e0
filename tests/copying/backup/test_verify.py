"""``verify`` detects every corrupt, missing or extra part of a backup directory or tar file."""

import shutil
import tarfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.copying.backup.archive.store import BACKUPS_DIR, MARKER_FILE, OBJECTS_DIR
from raftfs.errors import CorruptData, DataTooNew, InvalidRequest, NotFound
from tests.copying.backup.builders import write_sample_tree

Check = Callable[[Path], backup.Report]


def verify(path: Path) -> backup.Report:
    """Verify a backup as the CLI does: a backup that cannot be opened counts as corrupt."""
    try:
        with closing(backup.open_source(path)) as source:
            return backup.verify(source)
    except (CorruptData, DataTooNew, NotFound, InvalidRequest) as error:
        return backup.Report([backup.Finding("damaged", str(path), str(error))])


def verify_ignoring_objects(path: Path) -> backup.Report:
    """A deliberately faulty check that ignores the content of objects."""
    report = verify(path)
    return backup.Report(
        [one for one in report.findings if not one.what.startswith(OBJECTS_DIR) or one.kind == "missing"]
    )


def verify_only_objects(path: Path) -> backup.Report:
    """A deliberately faulty check that ignores everything except objects."""
    return backup.Report([one for one in verify(path).findings if one.what.startswith(OBJECTS_DIR)])


@pytest.fixture
async def whole(tmp_path: Path, client: AsyncClient) -> Path:
    """A directory that contains a backup directory with two backups, and a tar file with one."""
    await write_sample_tree(client)
    await backup.create(client, tmp_path / "made" / "dir")
    await client.write("/more", b"x" * 70_000)
    await backup.create(client, tmp_path / "made" / "dir")
    await backup.create_tar_file(client, tmp_path / "made" / "one.tar")
    return tmp_path / "made"


def sample_offsets(file: Path) -> list[int]:
    """Return representative offsets: for a tar file, in each header, content and padding and in the end blocks; for
    other files, evenly spaced offsets that include both ends."""
    size = file.stat().st_size
    if file.suffix != ".tar":
        step = max(1, size // 60)
        return sorted({*range(0, size, step), size - 1})
    found = {size - 1024, size - 513, size - 512, size - 1}
    with tarfile.open(file) as tar:
        for member in tar:
            end = member.offset_data + member.size
            padded = end + -end % 512
            found |= {*range(member.offset, member.offset_data, 5), member.offset_data - 1}
            found |= {*range(member.offset_data, end, max(1, member.size // 30)), end - 1, end, padded - 1}
    return sorted(found)


def flip_bit(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ (1 << at % 8)]))


def undetected_corruptions(check: Check, target: Path, file: Path) -> list[str]:
    """Corrupt ``file`` in many ways, and return those that ``check`` does not detect."""
    missed = []
    data = file.read_bytes()
    for at in sample_offsets(file):
        flip_bit(file, at)
        if not check(target).findings:
            missed.append(f"flip {file.name} at {at}")
        flip_bit(file, at)
    for at in {0, 1, len(data) // 2, len(data) - 1}:
        file.write_bytes(data[:at])
        if not check(target).findings:
            missed.append(f"cut {file.name} at {at}")
    file.write_bytes(data + b"\0")
    if not check(target).findings:
        missed.append(f"lengthen {file.name}")
    file.unlink()
    others = list(target.glob(f"{BACKUPS_DIR}/*")) if target.is_dir() else []
    if not check(target).findings and not (file.parent.name == BACKUPS_DIR and others):
        missed.append(f"delete {file.name}")  # deleting one of several backups entirely is not corruption
    file.write_bytes(data)
    return missed


def representative_files(directory: Path) -> list[Path]:
    """Return one file of each kind from a backup directory. All files of a kind are read in the same way."""
    objects = sorted(
        (directory / OBJECTS_DIR).rglob("*"), key=lambda path: path.stat().st_size if path.is_file() else 0
    )
    objects = [path for path in objects if path.is_file()]
    return [directory / MARKER_FILE, *sorted((directory / BACKUPS_DIR).iterdir()), objects[0], objects[-1]]


async def test_intact_backups_have_no_findings(whole: Path) -> None:
    for name, backups in (("dir", 2), ("one.tar", 1)):
        report = verify(whole / name)
        assert (report.findings, report.notes, len(report.backups)) == ([], [], backups)
        assert report.objects >= 4


async def test_any_corruption_of_a_backup_directory_is_detected(whole: Path) -> None:
    target = whole / "dir"
    missed = [one for file in representative_files(target) for one in undetected_corruptions(verify, target, file)]
    assert not missed, missed
    assert not verify(target).findings, "the test put everything back"


async def test_any_corruption_of_a_tar_file_is_detected(whole: Path) -> None:
    target = whole / "one.tar"
    assert not undetected_corruptions(verify, target, target)
    assert not verify(target).findings, "the test put everything back"


@pytest.mark.deep
async def test_corruption_harness_catches_deliberately_incomplete_checks(whole: Path) -> None:
    target = whole / "dir"
    marker, manifest, *_, largest = representative_files(target)
    assert undetected_corruptions(verify_ignoring_objects, target, largest)
    assert undetected_corruptions(verify_only_objects, target, manifest)
    assert undetected_corruptions(verify_only_objects, target, marker)


async def test_findings_name_each_missing_corrupt_and_extra_file(whole: Path) -> None:
    target = whole / "dir"
    objects = representative_files(target)[-2:]
    objects[0].unlink()
    flip_bit(objects[1], 5)
    (target / "notes.txt").write_text("mine")
    (target / OBJECTS_DIR / "zz").mkdir()
    (target / BACKUPS_DIR / "half").write_text("")
    found = {(one.kind, one.what) for one in verify(target).findings}
    assert found == {
        ("missing", str(objects[0].relative_to(target))),
        ("damaged", str(objects[1].relative_to(target))),
        ("extra", "notes.txt"),
        ("extra", "objects/zz"),
        ("extra", "backups/half"),
    }
    needed = next(one.detail for one in verify(target).findings if one.kind == "missing")
    assert needed.startswith("required by ")


async def test_unreferenced_objects_produce_a_note_and_no_finding(whole: Path) -> None:
    target = whole / "dir"
    sorted((target / BACKUPS_DIR).iterdir())[-1].unlink()
    report = verify(target)
    assert not report.findings
    assert len(report.notes) == 1
    assert "unreferenced object" in report.notes[0]


async def test_directory_without_a_completed_backup_fails_verification(tmp_path: Path, whole: Path) -> None:
    target = whole / "dir"
    shutil.rmtree(target / BACKUPS_DIR)
    assert [one.kind for one in verify(target).findings] == ["missing"]
    (tmp_path / "foreign").mkdir()
    assert verify(tmp_path / "foreign").findings
