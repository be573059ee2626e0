"""One run of an import: for each bucket, its configuration and then its keys; finally, MinIO's users."""

import asyncio
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import aclosing, contextmanager
from difflib import get_close_matches
from pathlib import Path
from typing import Final

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.client.argument_types import wrong_type
from raftfs.client.format_check import require_served_format
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import UNDECIDED
from raftfs.copying.backup.arguments import check_client
from raftfs.copying.migration import hidden_keys, target_bucket
from raftfs.copying.migration.copying import KeyCopier
from raftfs.copying.migration.directories import DirectoryCleaner
from raftfs.copying.migration.listing import list_buckets
from raftfs.copying.migration.objects import ObjectReader
from raftfs.copying.migration.pairing import pair_keys
from raftfs.copying.migration.report import Difference, ImportReport, ImportRun, Mode
from raftfs.copying.migration.settings import OPTIONAL_SETTINGS, SourceBucket, read_bucket
from raftfs.copying.migration.source import S3Source, SourceError, SourceUnavailable
from raftfs.copying.migration.target_bucket import TargetBucket
from raftfs.copying.migration.users import SKIP_USERS, import_users
from raftfs.copying.migration.verification import KeyVerifier
from raftfs.copying.portable.permissions import is_admin
from raftfs.models.buckets import is_bucket_name

IMPORT_PROGRESS_S: Final = 1.0

_HIDDEN_KEYS_NOTE: Final = (
    "MinIO does not list a key such as photo/thumb while the key photo exists or has a delete marker, so such keys "
    "were neither copied nor compared. Only its drives reveal them: pass --minio-drive on a MinIO server."
)
_CORS_NOTE: Final = "MinIO allows all CORS origins by default, and raftfs none: set them if browsers use the buckets."
_RULES_NOTE: Final = "Imported lifecycle rules are paused. After the cutover, run `raftfs lifecycle resume`."


async def import_buckets(
    client: AsyncClient,
    source: S3Source,
    buckets: Sequence[str] = (),
    *,
    dry_run: bool = False,
    verify: bool = False,
    delete: bool = False,
    overwrite: bool = False,
    skip: Collection[str] = (),
    minio_drives: Sequence[str | os.PathLike[str]] = (),
    jobs: int = limits.IMPORT_JOBS_DEFAULT,
    on_difference: Callable[[Difference], object] | None = None,
    progress: Callable[[ImportReport], object] | None = None,
) -> ImportReport:
    """Copy these buckets, or all, from an open ``source``: their configuration, and every version and delete marker
    with its ID, time, ETag, metadata, tags and lock. A repeated run copies only what has changed, so it also resumes an
    interrupted one. Requires ``admin:/``. Check ``differences`` in the result. With all buckets
    of a MinIO server, also copy its access policies, users and service accounts.

    - ``dry_run``: change nothing, but make all checks that need no download, and report the same differences.
    - ``verify``: change nothing, but compare the configuration, the versions and all data.
    - ``delete``: also delete the imported versions, users and service accounts that the source no longer has.
    - ``overwrite``: treat what other clients have written to these buckets as if it had been imported.
    - ``skip``: neither import nor compare these of ``OPTIONAL_SETTINGS``. "BUCKET:SETTING" applies to one bucket,
      and "users" skips access policies, users and service accounts.
    - ``minio_drives``: one drive of each of MinIO's erasure sets, to include the keys that it does not list.
    - ``jobs``: the number of concurrent requests to the source.
    - ``on_difference``: called with each difference; the result has only their numbers and some examples.
    - ``progress``: called with the report about once a second.

    Raises Unavailable or Unauthorized if the source fails as a whole, NotFound for a bucket that it lacks, and the
    cluster's errors, such as StorageFull.
    """
    check_client(client)
    if not isinstance(source, S3Source):
        raise wrong_type("source", "an S3Source", source)
    if dry_run and verify:
        raise errors.InvalidRequest("a run is either a dry run or a verification")
    if not 1 <= jobs <= limits.CLIENT_TRANSFERS_AT_ONCE_MAX:
        raise errors.InvalidRequest(f"jobs must be from 1 to {limits.CLIENT_TRANSFERS_AT_ONCE_MAX}")
    mode: Mode = "import"
    if dry_run:
        mode = "dry-run"
    elif verify:
        mode = "verify"
    selected = await _select_buckets(source, buckets)
    _check_skipped(skip, selected)
    has_short_ids = UNDECIDED < await require_served_format(client) < Since.LONG_VERSION_IDS
    id_limit = limits.FORMAT_10_VERSION_ID_CHARACTERS_MAX if has_short_ids else limits.VERSION_ID_CHARACTERS_MAX
    if not verify and not await is_admin(client):
        raise errors.Forbidden("an import requires admin:/, because it sets version IDs, times and locks")
    settings = await client.admin.cluster.settings()
    drives = tuple(map(Path, minio_drives))
    run = ImportRun(source, client, settings, id_limit, mode, delete, overwrite, skip, drives, jobs, on_difference)
    if skip:
        run.add_note(f"These settings were neither imported nor compared: {', '.join(sorted(set(skip)))}.")
    for name in selected:
        for drive in drives:
            hidden_keys.check_drive(drive, name)
    with _reporting_progress(run.report, progress):
        for name, created_ms in selected.items():
            run.report.bucket = name
            run.report.buckets += 1
            await _import_bucket(run, name, created_ms)
    run.report.bucket = ""
    if not buckets:
        await _finish_whole_source(run, selected)
    if source.is_minio and not drives:
        run.add_note(_HIDDEN_KEYS_NOTE)
    if source.is_minio and not await client.admin.cluster.cors():
        run.add_note(_CORS_NOTE)
    return run.report


async def _finish_whole_source(run: ImportRun, buckets: Collection[str]) -> None:
    for name in await target_bucket.list_imported_buckets(run):
        if name not in buckets:
            run.add_difference("bucket", name, "the source no longer lists it; an import never deletes a bucket")
    if run.source.is_minio and SKIP_USERS not in run.skipped:
        await import_users(run)


async def _select_buckets(source: S3Source, names: Sequence[str]) -> dict[str, int | None]:
    """Return the creation time of each bucket to import, if it is known."""
    for name in names:
        if not is_bucket_name(name):
            raise errors.InvalidRequest(f"{name!r} is not the name of a bucket; only whole buckets can be imported")
    try:
        found = await list_buckets(source)
    except SourceError as error:
        if not error.is_denied:
            advice = "check that this is the scheme and the port of its S3 API"
            raise SourceUnavailable(f"{source.url} does not list its buckets ({error}); {advice}") from None
        if not names:
            raise errors.Forbidden(f"{source.url} does not list its buckets ({error}): name them instead") from None
        return dict.fromkeys(names)
    if missing := [name for name in names if name not in found]:
        message = f"{source.url} has no bucket {missing[0]}, or the access key may not see it"
        for similar in get_close_matches(missing[0], found, n=1):
            message += f"; did you mean {similar}?"
        raise errors.NotFound(message)
    return {name: found[name] for name in names or sorted(found)}


def _check_skipped(skipped: Collection[str], buckets: Collection[str]) -> None:
    for text in skipped:
        bucket, separator, setting = text.rpartition(":")
        if setting not in OPTIONAL_SETTINGS and text != SKIP_USERS:
            choices = f"{', '.join(OPTIONAL_SETTINGS)} and, without a bucket, {SKIP_USERS}"
            raise errors.InvalidRequest(f"cannot skip {text!r}: the settings are {choices}")
        if separator and bucket not in buckets:
            raise errors.InvalidRequest(f"cannot skip {text!r}: {bucket!r} is not one of the imported buckets")


async def _import_bucket(run: ImportRun, name: str, created_ms: int | None) -> None:
    bucket = await read_bucket(run, name, created_ms)
    if bucket is None:
        return
    target = TargetBucket(run, bucket)
    if (reason := await target.prepare()) is not None:
        run.add_difference("bucket", name, reason)
        return
    if bucket.settings.get("lifecycle") and run.mode == "import":
        run.add_note(_RULES_NOTE)
    reader = ObjectReader(run, bucket)
    try:
        await _process_keys(run, bucket, reader)
    except SourceError as error:
        run.add_difference("bucket", name, f"it is incomplete, because the source rejects a request ({error})")
        return
    await DirectoryCleaner(run, bucket, reader).clean()
    await target.reconcile(target_bucket.AFTER_OBJECTS)


async def _process_keys(run: ImportRun, bucket: SourceBucket, reader: ObjectReader) -> None:
    copier = KeyCopier(run, bucket, reader)
    process = KeyVerifier(run, bucket, reader).process if run.mode == "verify" else copier.process
    taking = asyncio.Lock()

    async def work(_: int) -> None:
        while True:
            async with taking:
                pair = await anext(pairs, None)
                if pair is None:
                    return
                await reader.check_permissions_once(pair.listed)
            await process(pair)

    async with aclosing(pair_keys(run, bucket)) as pairs, copier.writing():
        await for_each(range(run.jobs), work, run.jobs)


@contextmanager
def _reporting_progress(report: ImportReport, progress: Callable[[ImportReport], object] | None) -> Iterator[None]:
    async def report_periodically() -> None:
        while progress is not None:
            await asyncio.sleep(IMPORT_PROGRESS_S)
            progress(report)

    task = asyncio.create_task(report_periodically())
    try:
        yield
    finally:
        task.cancel()
