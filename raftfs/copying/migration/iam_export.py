"""Reads MinIO's IAM export: a ZIP archive of JSON files with its policies, users, groups and service accounts."""

import io
import zipfile
import zlib
from datetime import datetime
from typing import Annotated, Any, NamedTuple

import msgspec

from raftfs import limits
from raftfs.common.redaction import RedactedFields
from raftfs.copying.migration.listing import malformed_response
from raftfs.copying.migration.source import S3Source


class SourceUser(RedactedFields, msgspec.Struct, rename="camel"):
    secret_key: str
    status: str


class SourceGroup(msgspec.Struct):
    status: str
    members: list[str] | None = None


class SourceAccount(RedactedFields, msgspec.Struct, rename="camel"):
    """A service account. An ``expiration`` at or before the epoch means that it never expires."""

    parent: str
    secret_key: str
    status: str
    claims: dict[str, Any]
    session_policy: dict[str, Any] | None = None
    name: str = ""
    description: str = ""
    expiration: Annotated[datetime, msgspec.Meta(tz=True)] | None = None


class _Mapping(msgspec.Struct):
    policy: str  # comma-separated names


class IamExport(NamedTuple):
    """All dictionaries are by name. ``user_policies`` and ``group_policies`` have the names of attached policies."""

    policies: dict[str, dict[str, Any]]
    users: dict[str, SourceUser]
    groups: dict[str, SourceGroup]
    accounts: dict[str, SourceAccount]
    user_policies: dict[str, list[str]]
    group_policies: dict[str, list[str]]

    def groups_of(self, user: str) -> list[str]:
        return sorted(name for name, group in self.groups.items() if user in (group.members or ()))

    def policies_of(self, user: str) -> list[str]:
        """Return the policies that are attached to a user or to any of its groups."""
        names = set(self.user_policies.get(user, ()))
        for group in self.groups_of(user):
            names.update(self.group_policies.get(group, ()))
        return sorted(names)


async def read_export(source: S3Source) -> IamExport:
    """Raises SourceError. A missing file is an error too: it might have had a restriction."""
    response = await source.request("GET", "/minio/admin/v3/export-iam", {})
    try:
        with zipfile.ZipFile(io.BytesIO(response.body)) as archive:
            return IamExport(
                _read_file(archive, "policies", dict[str, dict[str, Any]]),
                _read_file(archive, "users", dict[str, SourceUser]),
                _read_file(archive, "groups", dict[str, SourceGroup]),
                _read_file(archive, "svcaccts", dict[str, SourceAccount]),
                _read_mappings(archive, "user_mappings"),
                _read_mappings(archive, "group_mappings"),
            )
    except (zipfile.BadZipFile, zlib.error, KeyError, msgspec.DecodeError) as error:
        raise malformed_response(f"it is not an IAM export: {error}") from None


def _read_file[Record](archive: zipfile.ZipFile, name: str, kind: type[Record]) -> Record:
    entry = archive.getinfo(f"iam-assets/{name}.json")
    if entry.file_size > limits.IMPORT_RESPONSE_BYTES_MAX:
        raise malformed_response(f"{entry.filename} is too large")
    return msgspec.json.decode(archive.read(entry), type=kind)


def _read_mappings(archive: zipfile.ZipFile, name: str) -> dict[str, list[str]]:
    mappings = _read_file(archive, name, dict[str, _Mapping])
    return {owner: mapping.policy.replace(",", " ").split() for owner, mapping in mappings.items()}
