"""Copies, moves, deletions and updates within the store."""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Any, Final

from bench import processes
from bench.signing import BUCKET
from bench.survey.jobs import Job, Work, delete_objects, has_target_contents, key_of
from bench.survey.site import WEBDAV_URL, Site, in_transactions

_SHORTENED_BYTES: Final = 100


def _tree_to_copy(site: Site) -> Work:
    return Work(site.nested, source=site.stored_nested, target=site.new_path())


def _copy_with_webdav(site: Site, work: Work) -> None:
    site.request_each(WEBDAV_URL, "COPY", [f"{work.source}/"], Destination=f"{WEBDAV_URL}{work.target}/")


def _selected_files(site: Site) -> Work:
    return Work(site.flat, source=site.copy_of(site.stored_flat), target=site.fs.mkdir(site.new_path()).path)


def _pattern(work: Work) -> str:
    return f"{work.source}/*.txt"


def _are_deleted(site: Site, work: Work, _result: object) -> bool:
    return not site.fs.exists(work.source) or not list(site.fs.list(work.source))


def _are_moved(site: Site, work: Work, result: object) -> bool:
    return has_target_contents(site, work, result) and _are_deleted(site, work, result)


def _delete_with_s3(site: Site, work: Work) -> None:
    delete_objects(site, BUCKET, [{"Key": key_of(path)} for path in work.sources])


def _delete_in_mount(site: Site, work: Work) -> None:
    processes.output(["find", site.mounted(work.source), "-name", "*.txt", "-delete"])


def _files_to_shorten(site: Site) -> Work:
    contents = dict(islice(site.flat.items(), site.files // 4))
    top = site.store(contents)
    return Work({name: content[:_SHORTENED_BYTES] for name, content in contents.items()}, source=top, target=top)


def _shorten(read: Callable[[str], bytes], work: Work, transaction: Any) -> None:
    for path in work.sources:
        transaction.write(path, read(path)[:_SHORTENED_BYTES])


def _shorten_in_transaction(site: Site, work: Work) -> None:
    with site.fs.transaction() as transaction:
        _shorten(site.fs.read, work, transaction)


def _shorten_with_transact(site: Site, work: Work) -> None:
    site.fs.transact(lambda transaction: _shorten(transaction.read, work, transaction))


def _with_command(words: str, site: Site, work: Work) -> None:
    site.command(*words.split(), _pattern(work), work.target)


JOBS: Final = (
    Job(
        "Copy a tree",
        _tree_to_copy,
        has_target_contents,
        {
            "copy": lambda site, work: site.fs.copy(work.source, work.target),
            "sync.copy": lambda site, work: site.fs.sync.copy(work.source, work.target),
            "raftfs cp -r": lambda site, work: site.command("cp", "-r", work.source, work.target),
            "fsspec cp": lambda site, work: site.spec.cp(work.source, work.target, recursive=True),
            "WebDAV COPY": _copy_with_webdav,
        },
    ),
    Job(
        "Copy selected files",
        _selected_files,
        has_target_contents,
        {
            "transactions": lambda site, work: in_transactions(site.fs, work.pairs, lambda tx, pair: tx.copy(*pair)),
            "raftfs cp PATTERN": partial(_with_command, "cp"),
            "raftfs cp --json PATTERN": partial(_with_command, "cp --json"),
            "fsspec cp(pattern)": lambda site, work: site.spec.cp(_pattern(work), f"{work.target}/"),
        },
    ),
    Job(
        "Move selected files",
        _selected_files,
        _are_moved,
        {
            "transactions": lambda site, work: in_transactions(site.fs, work.pairs, lambda tx, pair: tx.rename(*pair)),
            "raftfs mv PATTERN": partial(_with_command, "mv"),
            "raftfs mv --json PATTERN": partial(_with_command, "mv --json"),
            "fsspec mv(pattern)": lambda site, work: site.spec.mv(_pattern(work), work.target),
        },
    ),
    Job(
        "Delete selected files",
        _selected_files,
        _are_deleted,
        {
            "transactions": lambda site, work: in_transactions(site.fs, work.sources, lambda tx, path: tx.remove(path)),
            "raftfs rm PATTERN": lambda site, work: site.command("rm", _pattern(work)),
            "fsspec rm(list)": lambda site, work: site.spec.rm(work.sources),
            "fsspec rm(pattern)": lambda site, work: site.spec.rm(_pattern(work)),
            "S3 DeleteObjects": _delete_with_s3,
            "mount, find -delete": _delete_in_mount,
        },
    ),
    Job(
        "Read and change a quarter of the files",
        _files_to_shorten,
        has_target_contents,
        {"read and transaction": _shorten_in_transaction, "transact": _shorten_with_transact},
    ),
)
