"""Uploads, downloads and syncs."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from itertools import islice
from typing import Any, Final

from django.core.files.base import ContentFile

from bench import processes
from bench.signing import BUCKET
from bench.survey.jobs import Job, Work, has_local_contents, has_target_contents, key_of
from bench.survey.site import FILE_BYTES, Site, random_text, read_local

_CHANGED_SHARE: Final = 5


def _local_tree(site: Site) -> Work:
    return Work(site.nested, target=site.new_path(), local=site.save_locally(site.nested))


def _private_files_over_old_ones(site: Site) -> Work:
    return Work(site.nested, target=site.copy_of(site.stored_nested), local=site.save_locally(site.nested, 0o600))


def _local_directory(site: Site) -> Work:
    return Work(site.flat, target=site.new_path(), local=site.save_locally(site.flat))


def _larger_files(site: Site) -> Work:
    contents = {name: random_text(17 * 1024) for name in islice(site.nested, site.files // 2)}
    return Work(contents, target=site.new_path(), local=site.save_locally(contents))


def _put_files(site: Site, work: Work, *options: str) -> None:
    site.command("put", *options, *work.local.iterdir(), f"{work.target}/")


def _write_concurrently(site: Site, work: Work) -> None:
    targets = work.targets
    site.concurrently(lambda client, path: client.write(path, targets[path], parents=True), targets)


def _quarter_of_a_tree(site: Site) -> Work:
    contents = dict(islice(site.flat.items(), site.files // 4))
    return Work(contents, target=site.fs.mkdir(site.new_path()).path)


def _write_each(write: Callable[[Site, str, bytes], object], site: Site, work: Work) -> None:
    for path, content in work.targets.items():
        write(site, path, content)


def _open_each(open_file: Callable[[Site, str], AbstractContextManager[Any]], site: Site, work: Work) -> None:
    for path, content in work.targets.items():
        with open_file(site, path) as file:
            file.write(content)


def _put_object(site: Site, path: str, content: bytes) -> None:
    site.s3.put_object(Bucket=BUCKET, Key=key_of(path), Body=content)


def _stored_tree(site: Site) -> Work:
    return Work(site.nested, source=site.copy_of(site.stored_nested), local=site.save_locally({}))


def _stored_directory(site: Site) -> Work:
    return Work(site.flat, source=site.stored_flat, local=site.save_locally({}))


def _synced_with(call: str, site: Site) -> Work:
    """Return a tree that one of the calls of ``fs.sync`` has synchronized."""
    if call == "get":
        work = _stored_tree(site)
        site.fs.sync.get(work.source, work.local)
        return work
    work = Work(site.nested, source=site.new_path(), local=site.save_locally(site.nested))
    getattr(site.fs.sync, call)(work.local, work.source)
    return work


def _is_in_sync(site: Site, work: Work, _result: object) -> bool:
    return site.read_stored(work.source) == read_local(work.local) == work.contents


def _changed_since_sync(call: str, site: Site) -> Work:
    synced = _synced_with(call, site)
    changed = {name: random_text(FILE_BYTES) for name in islice(site.nested, 0, None, _CHANGED_SHARE)}
    site.store(changed, synced.source)
    return Work({**site.nested, **changed}, source=synced.source, local=synced.local)


def _only_the_changed_files(site: Site) -> Work:
    changed = dict(islice(site.nested.items(), 0, None, _CHANGED_SHARE))
    return Work(changed, source=site.store(changed), local=site.save_locally({}))


JOBS: Final = (
    Job(
        "Upload a tree",
        _local_tree,
        has_target_contents,
        {
            "put_tree": lambda site, work: site.fs.put_tree(work.local, work.target),
            "put_tree, replacing private files": lambda site, work: site.fs.put_tree(work.local, work.target),
            "sync.put": lambda site, work: site.fs.sync.put(work.local, work.target),
            "sync.both": lambda site, work: site.fs.sync.both(work.local, work.target),
            "async write": _write_concurrently,
            "raftfs put -r": lambda site, work: site.command("put", "-r", work.local, work.target),
            "fsspec put": lambda site, work: site.spec.put(str(work.local), work.target, recursive=True),
            "fsspec pipe": lambda site, work: site.spec.pipe(work.targets),
        },
        {"put_tree, replacing private files": _private_files_over_old_ones},
    ),
    Job(
        "Upload the files of a directory",
        _local_directory,
        has_target_contents,
        {
            "put_tree": lambda site, work: site.fs.put_tree(work.local, work.target),
            "raftfs put dir/*": _put_files,
            "raftfs put --json dir/*": lambda site, work: _put_files(site, work, "--json"),
        },
    ),
    Job(
        "Upload half as many files of 17 KiB",
        _larger_files,
        has_target_contents,
        {
            "put_tree": lambda site, work: site.fs.put_tree(work.local, work.target),
            "async write": _write_concurrently,
        },
    ),
    Job(
        "Write a quarter of the files in turn",
        _quarter_of_a_tree,
        has_target_contents,
        {
            "write": partial(_write_each, lambda site, path, content: site.fs.write(path, content)),
            "open": partial(_open_each, lambda site, path: site.fs.open(path, "wb")),
            "fsspec open": partial(_open_each, lambda site, path: site.spec.open(path, "wb")),
            "Django save": partial(
                _write_each, lambda site, path, data: site.storage.save(path[1:], ContentFile(data))
            ),
            "S3 PutObject": partial(_write_each, _put_object),
            "mount": partial(_open_each, lambda site, path: site.mounted(path).open("wb")),
        },
    ),
    Job(
        "Download a tree",
        _stored_tree,
        has_local_contents,
        {
            "get_tree": lambda site, work: site.fs.get_tree(work.source, work.local),
            "sync.get": lambda site, work: site.fs.sync.get(work.source, work.local),
            "sync.both": lambda site, work: site.fs.sync.both(work.local, work.source),
            "raftfs get -r": lambda site, work: site.command("get", "-r", f"{work.source}/.", work.local),
            "fsspec get": lambda site, work: site.spec.get(f"{work.source}/", str(work.local), recursive=True),
            "mount, cp -r": lambda site, work: processes.output(["cp", "-rT", site.mounted(work.source), work.local]),
        },
    ),
    Job(
        "Download the files of a directory",
        _stored_directory,
        has_local_contents,
        {
            "get_tree": lambda site, work: site.fs.get_tree(work.source, work.local),
            "raftfs get PATTERN": lambda site, work: site.command("get", f"{work.source}/*.txt", work.local),
            "fsspec get(pattern)": lambda site, work: site.spec.get(f"{work.source}/*.txt", f"{work.local}/"),
        },
    ),
    Job(
        "Sync an unchanged tree",
        partial(_synced_with, "put"),
        _is_in_sync,
        {
            "sync.put": lambda site, work: site.fs.sync.put(work.local, work.source),
            "sync.get": lambda site, work: site.fs.sync.get(work.source, work.local),
            "sync.both": lambda site, work: site.fs.sync.both(work.local, work.source),
            "raftfs diff": lambda site, work: site.command("diff", work.local, f"raftfs:{work.source}"),
        },
        {"sync.get": partial(_synced_with, "get"), "sync.both": partial(_synced_with, "both")},
    ),
    Job(
        "Fetch a changed fifth of a tree",
        _only_the_changed_files,
        has_local_contents,
        {
            "get_tree of only those": lambda site, work: site.fs.get_tree(work.source, work.local),
            "sync.get": lambda site, work: site.fs.sync.get(work.source, work.local),
            "sync.both": lambda site, work: site.fs.sync.both(work.local, work.source),
        },
        {"sync.get": partial(_changed_since_sync, "get"), "sync.both": partial(_changed_since_sync, "both")},
    ),
)
