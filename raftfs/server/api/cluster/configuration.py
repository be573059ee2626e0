"""``/v1/configuration`` and ``/v1/counters``: lets another cluster take the place of this one, or this one the place of
another. ``raftfs.copying.portable`` is the client."""

import sqlite3
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raftfs import errors, limits
from raftfs.common import paths
from raftfs.common.http import Request, Response, json_response
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.compatibility.formats import Since
from raftfs.models import configuration as models
from raftfs.models.bucket_policy import has_exceptions
from raftfs.models.configuration import ADMIN_SECTIONS, SECRET_SECTIONS, SECTIONS, SITE_SETTINGS
from raftfs.server.api.cluster.configuration_records import bucket_record, import_command, to_record
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import CURSOR
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.authorization import has_role, require_role
from raftfs.server.state import Reader
from raftfs.server.state.commands import ImportSnapshot, SkipCounters, Stat
from raftfs.server.state.reads.access import read_cors_origins
from raftfs.server.state.reads.housekeeping import read_cluster_settings
from raftfs.server.state.reads.position import read_cluster_identity
from raftfs.server.state.recovery import exports
from raftfs.server.state.tables.counters import load_highest_fencing_token

CONFIGURATION_PAGE_RECORDS_MAX: Final = 2000
CONFIGURATION_RECORD_BYTES_MAX: Final = 1024 * 1024  # as JSON; the rules of a directory come with their authors

_EXPORTS: Final[Mapping[str, Callable[[sqlite3.Connection, str, int], Iterator[tuple[str, Any]]]]] = {
    "buckets": exports.export_buckets,
    "locks": exports.export_object_locks,
    "history_policies": exports.export_history_policies,
    "rules": exports.export_rules,
    "bindings": exports.export_bindings,
    "access_policies": exports.export_access_policies,
    "tokens": exports.export_tokens,
    "links": exports.export_links,
    "public_shares": exports.export_public_shares,
    "snapshots": exports.export_snapshots,
    "quotas": exports.export_quotas,
}

_SECTIONS: Final = Parameter("sections", f"The sections to export, separated by commas: any of {', '.join(SECTIONS)}.")
_STAMP: Final = Parameter(
    "stamp",
    "The `stamp` of an earlier page. The response says whether the configuration is `unchanged` since then. If it is, "
    "and there is no `cursor`, nothing is exported.",
)


class ConfigurationRoutes(RouteGroup):
    @operation(
        "GET /v1/configuration",
        "Export the cluster's configuration, for a backup or a standby cluster.",
        text="Requires `reader:/`. Without `admin:/`, the sections `bindings`, `access_policies`, `tokens` and `links` "
        "are withheld. An export of `tokens` or `links` contains secrets, and is recorded in the audit log.",
        query=(_SECTIONS, CURSOR, _STAMP),
        responses={200: ResponseSpec("One page of the configuration.", models.ConfigurationPage)},
    )
    async def export(self, request: Request) -> Response:
        require_role("reader", paths.ROOT)
        sections = _parse_sections(request.query.get("sections") or "")
        if not has_role("admin", paths.ROOT):
            sections = [section for section in sections if section not in ADMIN_SECTIONS]
        read = partial(self._read_page, sections, request.query.get("cursor"), request.query.get("stamp"))
        page, _ = await self.service.files.query(paths.ROOT, ReadOptions(timeout_s=request.remaining_s()), read)
        if secrets := [section for section in SECRET_SECTIONS if section in page.configuration]:
            request.subject = ",".join(secrets)
            request.reveals_secrets = True
        return json_response(page, headers={"Cache-Control": "no-store"})

    def _read_page(
        self, sections: Collection[str], cursor: str | None, stamp: str | None, reader: Reader
    ) -> models.ConfigurationPage:
        is_unchanged = stamp is not None and self._is_unchanged(stamp, reader)
        if is_unchanged and cursor is None:
            return models.ConfigurationPage(configuration={}, stamp=_stamp(reader), unchanged=True, next=None)
        now_ms = max(reader.clock_ms(), self.service.context.consensus.clocks.time_ms())
        page = read_configuration_page(sections, cursor, now_ms, reader)
        page.unchanged = is_unchanged
        return page

    def _is_unchanged(self, stamp: str, reader: Reader) -> bool:
        """A stamp is a position in the log, so it means the same on every node."""
        identity, _, position = stamp.partition("-")
        if identity != reader.run_query(read_cluster_identity):
            return False
        try:
            term, index = map(int, position.split("-"))
        except ValueError:
            raise errors.InvalidRequest(f"{stamp!r} is not the stamp of a page") from None
        return self.service.configuration_changed_at() <= (term, index)

    @json_write_endpoint(
        "POST /v1/configuration",
        "Import one record of another cluster's configuration, with its original times and owner.",
        text="Requires `admin:/`. It replaces the record with the same name or path. A credential or share that has "
        "expired is skipped.",
        body=models.ImportRequest,
        bytes_max=CONFIGURATION_RECORD_BYTES_MAX,
        responses={204: ResponseSpec("The record was imported.")},
        raises=(
            errors.AlreadyExists,
            errors.NotADirectory,
            errors.NotFound,
            errors.PreconditionFailed,
            errors.Pruned,
        ),
    )
    async def import_record(self, request: Request, write: WriteOptions, body: models.ImportRequest) -> Response:
        require_role("admin", paths.ROOT)
        for section, record in body:
            if record is not None:
                request.subject = f"{section}:{record.key}"
                self._require_enforceable(record)
                await self.service.proposer.write(import_command(record), write)
        return Response(status=204)

    def _require_enforceable(self, record: object) -> None:
        """A member of the previous release would serve all that a policy allows, and ignore its ``Deny``."""
        if not isinstance(record, models.PublicShareRecord) or record.policy is None:
            return
        with suppress(ValueError):  # ``import_command`` reports it
            if has_exceptions(record.policy, record.path[1:]):
                self.service.proposer.require_data_format(Since.DENIED_READS)

    @json_write_endpoint(
        "POST /v1/counters",
        "Move the revision and the fencing token far beyond those that another cluster has used.",
        text="Requires `admin:/`. Nothing changes if both are far enough ahead already.",
        body=models.Counters,
        responses={204: ResponseSpec("Neither counter will repeat a number of the other cluster.")},
    )
    async def skip_counters(self, request: Request, write: WriteOptions, body: models.Counters) -> Response:
        await self.service.proposer.write(SkipCounters(max(body.revision, body.fencing_token)), write)
        return Response(status=204)


def _parse_sections(text: str) -> list[str]:
    sections = [section for section in text.split(",") if section]
    for section in sections:
        if section not in SECTIONS:
            raise errors.InvalidRequest(f"there is no section {section!r}; the sections are {', '.join(SECTIONS)}")
    return sections


def _stamp(reader: Reader) -> str:
    position = reader.applied_position()
    return f"{reader.run_query(read_cluster_identity)}-{position.term}-{position.index}"


def read_configuration_page(
    sections: Collection[str], cursor: str | None, now_ms: int, reader: Reader
) -> models.ConfigurationPage:
    """Return a page of these sections, whoever the caller is. Call this in a read transaction."""
    page = models.ConfigurationPage(configuration={}, stamp=_stamp(reader), next=None)
    if cursor is None:
        _add_unpaged_parts(page, sections, now_ms, reader)
        cursor = f"{next(iter(_EXPORTS))}:"
    first, _, after = cursor.partition(":")
    if first not in _EXPORTS:
        raise errors.InvalidRequest(f"{cursor!r} is not the cursor of a page")
    remaining = [*_EXPORTS][[*_EXPORTS].index(first) :]
    starts = {section: after if section == first else "" for section in remaining if section in sections}
    reader.run_query(_add_records, page, starts, now_ms)
    return page


def _add_unpaged_parts(page: models.ConfigurationPage, sections: Collection[str], now_ms: int, reader: Reader) -> None:
    fencing_token = reader.run_query(load_highest_fencing_token)
    page.configuration["counters"] = {"revision": reader.newest_revision(), "fencing_token": fencing_token}
    if "settings" in sections:
        settings = reader.run_query(read_cluster_settings)
        page.configuration["settings"] = {name: settings[name] for name in settings if name not in SITE_SETTINGS}
    if "cors_origins" in sections:
        page.configuration["cors_origins"] = reader.run_query(read_cors_origins)
    counts = reader.run_query(exports.count_access_records, now_ms)
    page.withheld = {section: count for section, count in counts.items() if section not in sections}


def _add_records(
    db: sqlite3.Connection, page: models.ConfigurationPage, starts: Mapping[str, str], now_ms: int
) -> None:
    """Add the records of each section that follow its key in ``starts``, until the page is full."""
    scanned = 0
    count = 0
    size = 0
    for section, after in starts.items():
        page.configuration[section] = []
        for key, found in _EXPORTS[section](db, after, now_ms):
            scanned += 1
            if found is not None and not _is_backup_hold(found, now_ms):
                page.configuration[section].append(_record_fields(found, page))
                count += 1
                size += len(str(page.configuration[section][-1]))
            is_full = count >= CONFIGURATION_PAGE_RECORDS_MAX or size >= limits.PAGE_BYTES_MAX
            if is_full or scanned >= limits.PAGE_SCAN_ENTRIES_MAX:
                page.next = f"{section}:{key}"
                return


def _record_fields(found: object, page: models.ConfigurationPage) -> dict[str, Any]:
    if not isinstance(found, Stat):
        return to_record(found).model_dump(exclude_defaults=True)
    record, names = bucket_record(found)
    page.malformed += [f"{name} of {found.path}" for name in names]
    if record.expendable_history is not None:
        page.expendable_history[record.path] = record.expendable_history
    return record.model_dump(exclude_defaults=True, exclude={"expendable_history"})


def _is_backup_hold(found: object, now_ms: int) -> bool:
    """Return True for the temporary snapshot of a running backup or replicator."""
    if not isinstance(found, ImportSnapshot) or found.snapshot.is_locked or found.snapshot.expires_at_ms is None:
        return False
    is_short_lived = found.snapshot.expires_at_ms - now_ms <= limits.HOLD_S_MAX * 1000
    return is_short_lived and found.snapshot.name.startswith(HOLD_PREFIX)
