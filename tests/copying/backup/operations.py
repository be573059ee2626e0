"""Steps that the backup tests share: random changes, verification and restore."""

import random
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.copying import backup
from tests.system.upgrades.recorded_data import archive_path

TOP_LEVEL = ("versioned", "versioned", "kept", "limited", "locked", "plain")
REJECTIONS = (
    errors.AlreadyExists,
    errors.Conflict,
    errors.InvalidPath,
    errors.InvalidRequest,
    errors.IsADirectory,
    errors.NotADirectory,
    errors.NotFound,
    errors.ObjectLocked,
)


def passes_verification(path: Path) -> bool:
    with closing(backup.open_source(path)) as source:
        findings = backup.verify(source).findings
    print(findings)
    return not findings


async def restore(fs: AsyncClient, path: Path, **options: Any) -> backup.Restored:
    with closing(backup.open_source(path)) as source:
        return await backup.restore(fs, source, **options)


async def change_randomly(fs: AsyncClient, rng: random.Random, number: int) -> None:
    def any_path() -> str:
        return "/".join(["", rng.choice(TOP_LEVEL), *rng.choices("abc", k=rng.randint(1, 2))])

    path = any_path()
    match rng.choice(["write"] * 5 + ["remove", "remove", "rename", "copy", "tag", "forget", "snapshot", "toggle"]):
        case "write":
            await fs.write(path, rng.randbytes(rng.choice([0, 10, 70_000])), parents=True)
        case "remove":
            await fs.remove(path, recursive=True)
        case "rename":
            await fs.rename(path, any_path(), replace=True, parents=True)
        case "copy":
            await fs.copy(path, any_path(), replace=True, parents=True)
        case "tag":
            await fs.set_metadata(path, {"number": str(number)})
        case "forget" if versions := (await fs.history.list(path)).versions:
            await fs.history.delete(path, rng.choice(versions).revision)
        case "snapshot":
            await fs.snapshots.create(f"s{number}")
        case "toggle":
            await fs.buckets.set("versioned", versioning=rng.choice(["Enabled", "Enabled", "Suspended"]))


def extract_format_1_backup(directory: Path) -> Path:
    """Return a copy of the backup directory that release 0.2.0 wrote, of a cluster with the ID "recorded"."""
    with tarfile.open(archive_path("0.2.0")) as archive:
        members = [member for member in archive if member.name.partition("/")[0] == "backup"]
        archive.extractall(directory, members, filter="data")
    return directory / "backup"
