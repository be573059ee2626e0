"""Reads of many files, listings, and open files."""

import io
import random
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from functools import partial
from itertools import islice
from typing import IO, Any, Final

from bench import processes
from bench.signing import BUCKET
from bench.survey.jobs import Job, Way, Work, key_of
from bench.survey.site import FILE_BYTES, WEBDAV_URL, Site

_BLOCK_BYTES: Final = 4096
_FILE_NAME: Final = re.compile(r"f\d+\.txt")

type _Opener = Callable[[Site, str, Any], AbstractContextManager[Any]]

_OPENERS: Final[Mapping[str, _Opener]] = {
    "open": lambda site, path, mode: site.fs.open(path, mode),
    "fsspec open": lambda site, path, mode: site.spec.open(path, mode),
    "Django open": lambda site, path, mode: site.storage.open(path[1:], mode),
    "mount": lambda site, path, mode: site.mounted(path).open(mode),
}


def _with_each_opener(way: Callable[[_Opener, Site, Work], object]) -> dict[str, Way]:
    return {name: partial(way, opener) for name, opener in _OPENERS.items()}


# Many files


def _stored_directory(site: Site) -> Work:
    return Work(site.flat, source=site.stored_flat)


def _half_of_a_directory(site: Site) -> Work:
    return Work(dict(islice(site.flat.items(), site.files // 2)), source=site.copy_of(site.stored_flat))


def _are_the_contents(_site: Site, work: Work, found: Iterable[bytes]) -> bool:
    return b"".join(found) == b"".join(work.contents.values())


def _read_each(opener: _Opener, site: Site, work: Work) -> list[bytes]:
    found = []
    for path in work.sources:
        with opener(site, path, "rb") as file:
            found.append(file.read())
    return found


def _get_objects(site: Site, work: Work) -> list[bytes]:
    return [site.s3.get_object(Bucket=BUCKET, Key=key_of(path))["Body"].read() for path in work.sources]


def _get_over_http(site: Site, work: Work) -> list[bytes]:
    return site.request_each(site.url, "GET", [f"/v1/files{path}" for path in work.sources])


# Listings


def _stored_tree(site: Site) -> Work:
    return Work(site.nested, source=site.copy_of(site.stored_nested))


def names_each_file(_site: Site, work: Work, listing: object) -> bool:
    """``listing`` is the output of a command, or a list of names or paths."""
    return sorted(_FILE_NAME.findall(str(listing))) == _FILE_NAME.findall(" ".join(work.contents))


def _walk_with_django(site: Site, directory: str) -> list[str]:
    directories, names = site.storage.listdir(directory)
    return [*names, *(name for child in directories for name in _walk_with_django(site, f"{directory}/{child}"))]


def _walk_with_webdav(site: Site, directory: str) -> list[str]:
    (body,) = site.request_each(WEBDAV_URL, "PROPFIND", [directory], Depth="1")
    _itself, *children = re.findall(r"href>(/[^<]*)<", body.decode())
    files: list[str] = []
    for child in children:
        files += _walk_with_webdav(site, child) if child.endswith("/") else [child]
    return files


def _list_with_s3(operation: str, field: str, site: Site, work: Work) -> list[str]:
    pages = site.s3.get_paginator(operation).paginate(Bucket=BUCKET, Prefix=f"{key_of(work.source)}/")
    return [item["Key"] for page in pages for item in page.get(field, [])]


# One large file


def _large_file(site: Site) -> Work:
    return Work({"large": site.large}, source=site.copy_of(site.stored_large), target=site.new_path())


def _read_blocks(opener: _Opener, site: Site, work: Work) -> list[bytes]:
    with opener(site, work.source, "rb") as file:
        return list(iter(partial(file.read, _BLOCK_BYTES), b""))


def _read_lines(opener: _Opener, site: Site, work: Work) -> list[bytes]:
    with opener(site, work.source, "rb") as file:
        return list(file)


def _offsets(site: Site) -> list[int]:
    return random.Random(1).sample(range(len(site.large) - _BLOCK_BYTES), site.files // 10)


def _read_ranges(site: Site, work: Work) -> list[bytes]:
    return [site.fs.read(work.source, start=offset, stop=offset + _BLOCK_BYTES) for offset in _offsets(site)]


def _seek_and_read(opener: _Opener, site: Site, work: Work) -> list[bytes]:
    blocks = []
    with opener(site, work.source, "rb") as file:
        for offset in _offsets(site):
            file.seek(offset)
            blocks.append(file.read(_BLOCK_BYTES))
    return blocks


def _are_the_ranges(site: Site, _work: Work, blocks: list[bytes]) -> bool:
    return blocks == [site.large[offset : offset + _BLOCK_BYTES] for offset in _offsets(site)]


def _copy_lines(site: Site, file: IO[bytes]) -> None:
    for line in io.BytesIO(site.large):
        file.write(line)


def _write_lines(opener: _Opener, site: Site, work: Work) -> None:
    with opener(site, work.target, "wb") as file:
        _copy_lines(site, file)


def _write_buffered_lines(site: Site, work: Work) -> None:
    buffer = io.BytesIO()
    _copy_lines(site, buffer)
    site.fs.write(work.target, buffer.getvalue())


def _lines_to_append(site: Site) -> Work:
    lines = islice(io.BytesIO(site.large), site.files // 4)
    return Work({str(number): line for number, line in enumerate(lines)}, target=site.new_path())


def _append_each(opener: _Opener, site: Site, work: Work) -> None:
    for line in work.contents.values():
        with opener(site, work.target, "ab") as file:
            file.write(line)


def _has_joined_contents(site: Site, work: Work, _result: object) -> bool:
    return _are_the_contents(site, work, [site.fs.read(work.target)])


JOBS: Final = (
    Job(
        "Read all files at once",
        _stored_directory,
        _are_the_contents,
        {
            "HTTP archive": lambda site, work: site.read_stored(work.source).values(),
            "async read": lambda site, work: site.concurrently(lambda client, path: client.read(path), work.sources),
            "raftfs cat PATTERN": lambda site, work: [site.command("cat", f"{work.source}/*.txt").encode()],
            "fsspec cat(list)": lambda site, work: site.spec.cat(work.sources).values(),
            "fsspec cat(pattern)": lambda site, work: site.spec.cat(f"{work.source}/*.txt").values(),
            "fsspec cat_ranges": lambda site, work: site.spec.cat_ranges(work.sources, 0, FILE_BYTES),
        },
    ),
    Job(
        "Read half of the files in turn",
        _half_of_a_directory,
        _are_the_contents,
        {
            "read": lambda site, work: [site.fs.read(path) for path in work.sources],
            **_with_each_opener(_read_each),
            "HTTP GET": _get_over_http,
            "WebDAV GET": lambda site, work: site.request_each(WEBDAV_URL, "GET", work.sources),
            "S3 GetObject": _get_objects,
        },
    ),
    Job(
        "List a tree",
        _stored_tree,
        names_each_file,
        {
            "list": lambda site, work: [entry.path for entry in site.fs.list(work.source, recursive=True)],
            "walk": lambda site, work: [names for _, _, names in site.fs.walk(work.source)],
            "glob": lambda site, work: [entry.path for entry in site.fs.glob(f"{work.source}/**/*.txt")],
            "raftfs find": lambda site, work: site.command("find", work.source),
            "raftfs ls -lR": lambda site, work: site.command("ls", "-lR", work.source),
            "raftfs ls PATTERN": lambda site, work: site.command("ls", f"{work.source}/*/*/*.txt"),
            "raftfs du PATTERN": lambda site, work: site.command("du", "-s", f"{work.source}/*/*/*.txt"),
            "fsspec find": lambda site, work: site.spec.find(work.source),
            "fsspec walk": lambda site, work: [names for _, _, names in site.spec.walk(work.source)],
            "fsspec glob": lambda site, work: site.spec.glob(f"{work.source}/**/*.txt"),
            "fsspec du": lambda site, work: site.spec.du(work.source, total=False),
            "Django listdir": lambda site, work: _walk_with_django(site, work.source[1:]),
            "WebDAV PROPFIND": lambda site, work: _walk_with_webdav(site, f"{work.source}/"),
            "S3 ListObjectsV2": partial(_list_with_s3, "list_objects_v2", "Contents"),
            "S3 ListObjectVersions": partial(_list_with_s3, "list_object_versions", "Versions"),
            "mount, find": lambda site, work: processes.output(["find", site.mounted(work.source)]),
        },
    ),
    Job(
        "Read a large file in blocks",
        _large_file,
        _are_the_contents,
        {"read": lambda site, work: [site.fs.read(work.source)], **_with_each_opener(_read_blocks)},
    ),
    Job(
        "Read a large file in lines",
        _large_file,
        _are_the_contents,
        {"read": lambda site, work: list(io.BytesIO(site.fs.read(work.source))), **_with_each_opener(_read_lines)},
    ),
    Job(
        "Read blocks at random offsets",
        _large_file,
        _are_the_ranges,
        {"read": _read_ranges, **_with_each_opener(_seek_and_read)},
    ),
    Job(
        "Write a large file in lines",
        _large_file,
        _has_joined_contents,
        {"write": _write_buffered_lines, **_with_each_opener(_write_lines)},
    ),
    Job(
        "Append lines in turn",
        _lines_to_append,
        _has_joined_contents,
        {
            "append": lambda site, work: [site.fs.append(work.target, line) for line in work.contents.values()],
            **_with_each_opener(_append_each),
        },
    ),
)
