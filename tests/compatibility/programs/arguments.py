"""A program with file objects, local paths and misspelled names, for type checkers."""

import bz2
import gzip
import io
import lzma
import tempfile

import raftfs
import raftfs.backup
import raftfs.testing


def names() -> None:
    print(raftfs.errors.NotFound, raftfs.config.MemberConfig, raftfs.models.Entry, raftfs.limits.PATH_BYTES_MAX)
    print(raftfs.client.options.Options, raftfs.testing.LocalCluster)
    raftfs.conect()  # rejected
    print(raftfs.NotFound)  # rejected
    print(raftfs.MemberConfig)  # rejected
    raftfs.client.conect()  # rejected
    raftfs.testing.LocalClutser()  # rejected


def file_objects(fs: raftfs.Client) -> None:
    with gzip.open("a") as gzipped, bz2.open("a") as bzipped, lzma.open("a") as xz, tempfile.TemporaryFile() as plain:
        for file in (gzipped, bzipped, xz, plain, io.RawIOBase(), io.BufferedIOBase()):
            fs.put(file, "/a")
            fs.get("/a", file)
            fs.write("/a", file)
    fs.put(io.StringIO(), "/a")  # rejected
    fs.get("/a", io.StringIO())  # rejected
    fs.get("/a", "a").upper()  # rejected


async def backups(fs: raftfs.AsyncClient, file: gzip.GzipFile) -> None:
    await fs.put(file, "/a")
    await raftfs.backup.create_tar(fs, file)
    await raftfs.backup.create(fs, "backups", defer_report="report")
    await raftfs.backup.restore(fs, raftfs.backup.open_source("backups"), identity="key")
    await raftfs.backup.create(raftfs.connect(), "backups")  # rejected
