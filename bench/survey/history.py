"""Listing, restoring and permanently deleting old versions."""

from functools import partial
from typing import Final

from bench.survey.jobs import Job, Work, delete_objects, has_target_contents
from bench.survey.reads import names_each_file
from bench.survey.site import Site, in_transactions


def _damaged_tree(site: Site, *, is_deleted: bool) -> Work:
    """Return a tree whose files a token of its own has deleted or overwritten."""
    top = site.copy_of(site.stored_nested)
    author = f"author{top.rpartition('/')[2]}"
    token = site.fs.admin.tokens.create(author, [f"writer:{top}"])
    work = Work(site.nested, source=top, target=top, before=site.fs.revision(), author=author)
    with site.client_with(token) as client:
        if is_deleted:
            in_transactions(client, work.sources, lambda tx, path: tx.remove(path))
        else:
            in_transactions(client, work.sources, lambda tx, path: tx.write(path, b"damage"))
    return work


_deleted_files: Final = partial(_damaged_tree, is_deleted=True)


def _restore_snapshot(site: Site, work: Work) -> None:
    site.fs.snapshots.restore(work.source, revision=work.before)


def _undo(site: Site, work: Work) -> None:
    site.fs.history.undo(work.author, since=work.before)


def _list_old_tree(site: Site, work: Work) -> list[str]:
    return [entry.path for entry in site.fs.list(work.source, recursive=True, revision=work.before)]


def _list_changes(site: Site, work: Work) -> list[str]:
    events = site.fs.history.changes(work.author, since=work.before)
    return [change.path for event in events for change in event.changes]


def _versioned_bucket(site: Site) -> Work:
    bucket = f"versioned{site.new_path().rpartition('/')[2]}"
    site.fs.buckets.create(bucket, versioning="Enabled")
    return Work(site.nested, source=site.store(site.nested, f"/{bucket}"))


def _delete_versions_with_s3(site: Site, work: Work) -> None:
    bucket = work.source.removeprefix("/")
    for page in site.s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        delete_objects(site, bucket, [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in page["Versions"]])


def _have_no_versions(site: Site, work: Work, _result: object) -> bool:
    pages = site.concurrently(lambda client, path: client.history.list(path), work.sources)
    return not any(page.versions for page in pages)


JOBS: Final = (
    Job(
        "Roll back overwritten files",
        partial(_damaged_tree, is_deleted=False),
        has_target_contents,
        {
            "trash.restore": lambda site, work: site.fs.trash.restore(work.source, at=work.before, replace=True),
            "snapshots.restore": _restore_snapshot,
            "history.undo": _undo,
        },
    ),
    Job(
        "Roll back deleted files",
        _deleted_files,
        has_target_contents,
        {
            "snapshots.restore": _restore_snapshot,
            "history.undo": _undo,
            "raftfs trash restore": lambda site, work: site.command("trash", "restore", work.source),
        },
    ),
    Job(
        "List deleted files",
        _deleted_files,
        names_each_file,
        {
            "list at a revision": _list_old_tree,
            "history.changes": _list_changes,
            "trash.list": lambda site, work: [entry.path for entry in site.fs.trash.list(work.source)],
            "raftfs trash list": lambda site, work: site.command("trash", "list", work.source),
        },
    ),
    Job(
        "Delete files permanently",
        _deleted_files,
        _have_no_versions,
        {
            "raftfs trash empty": lambda site, work: site.command("trash", "empty", "--yes", work.source),
            "S3 DeleteObjects by version": _delete_versions_with_s3,
        },
        {"S3 DeleteObjects by version": _versioned_bucket},
    ),
)
