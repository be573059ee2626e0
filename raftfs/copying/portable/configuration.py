"""A cluster's configuration as a document: its sections, its encoding, and the differences between two of them.

``raftfs.models.configuration`` has the records. ``configuration_reader`` and ``configuration_writer`` connect documents
with clusters.
"""

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from pydantic import ValidationError

from raftfs.common import buckets, paths
from raftfs.common.redaction import RedactedDict, RedactedList
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import CorruptData
from raftfs.models.configuration import SECRET_SECTIONS as SECRET_SECTIONS
from raftfs.models.configuration import SECTIONS as SECTIONS
from raftfs.models.configuration import Configuration, NamedRecord, PathRecord, PublicShareRecord, Section

PLAIN_SECTIONS: Final[tuple[Section, ...]] = tuple(one for one in SECTIONS if one not in SECRET_SECTIONS)
ACCESS_SECTIONS: Final[tuple[Section, ...]] = ("bindings", "access_policies", "tokens", "links", "public_shares")
"""The sections whose records grant access, so that it is safer to lack one than to have an outdated one."""
PATH_SECTIONS: Final[tuple[Section, ...]] = (
    "buckets",
    "locks",
    "history_policies",
    "rules",
    "links",
    "public_shares",
    "quotas",
)

NOUNS: Final[Mapping[str, str]] = {
    "settings": "cluster setting",
    "cors_origins": "default CORS configuration",
    "buckets": "bucket configuration",
    "locks": "object lock configuration",
    "history_policies": "history policy",
    "rules": "lifecycle configuration",
    "bindings": "binding",
    "access_policies": "access policy",
    "tokens": "credential",
    "links": "share link",
    "public_shares": "public share",
    "snapshots": "snapshot",
    "quotas": "quota",
}
"""What a record of each section is called in omissions."""

_UNKNOWN_ADVICE: Final = "use a newer release of raftfs"


def encode_configuration(configuration: Configuration) -> bytes:
    """Return the document as JSON. It contains secrets unless it has only the ``PLAIN_SECTIONS``."""
    return configuration.model_dump_json(exclude_defaults=True, indent=1).encode()


def decode_configuration(data: bytes, omissions: Omissions) -> Configuration:
    """Decode a document. Sections and records that this release does not fully understand are left out and reported.
    Raises CorruptData if the data is not a document."""
    try:
        fields = json.loads(data)
    except ValueError, RecursionError:
        raise CorruptData("the configuration is not valid JSON") from None
    if not isinstance(fields, dict):
        raise CorruptData("the configuration is not a JSON object")
    fields = RedactedDict(fields)
    return parse_configuration(fields, omissions)


def parse_configuration(fields: Mapping[str, Any], omissions: Omissions) -> Configuration:
    """Like ``decode_configuration``, for decoded JSON."""
    fields = RedactedDict(fields)
    parsed: dict[str, Any] = {}
    incomplete = []
    for name in fields:
        value = _redact_records(fields[name])
        if name not in Configuration.model_fields:
            omissions.add("configuration section", f"it is unknown: {_UNKNOWN_ADVICE}", name)
        elif name == "incomplete" and isinstance(value, list):
            incomplete += [one for one in value if one in SECTIONS]
        elif name in SECTIONS and name != "cors_origins" and isinstance(value, list):
            parsed[name] = [record for one in value for record in _parse_record(name, one, omissions)]
            if len(parsed[name]) < len(value):
                incomplete.append(name)
        else:
            try:
                parsed[name] = getattr(Configuration.model_validate({name: value}), name)
            except ValidationError as error:
                omissions.add("configuration section", _describe_error(error), name)
    return Configuration(**parsed, incomplete=list(dict.fromkeys(incomplete)))


def _redact_records(value: Any) -> Any:
    if isinstance(value, list):
        value = RedactedList(map(_redact_records, value))
    elif isinstance(value, dict):
        value = RedactedDict(value)
    return value


def _parse_record(section: str, fields: object, omissions: Omissions) -> list[Any]:
    """Return a list with the record, or an empty one."""
    try:
        return list(getattr(Configuration.model_validate({section: [fields]}), section))
    except ValidationError as error:
        label = fields.get("name") or fields.get("path") if isinstance(fields, dict) else None
        omissions.add(NOUNS[section], _describe_error(error), None if label is None else str(label))
        return []


def _describe_error(error: ValidationError) -> str:
    """Name the field, but not its value, which may be a secret."""
    field = ".".join(part for part in error.errors()[0]["loc"] if isinstance(part, str))
    return f"the field {field} is unknown or has an unknown value: {_UNKNOWN_ADVICE}"


def select_sections(configuration: Configuration, sections: Collection[Section]) -> Configuration:
    """Return a document that describes only these sections, and the counters."""
    changes: dict[str, Any] = {section: None for section in SECTIONS if section not in sections}
    changes["incomplete"] = [section for section in configuration.incomplete if section in sections]
    return configuration.model_copy(update=changes)


def select_paths(configuration: Configuration, roots: Sequence[str], omissions: Omissions) -> Configuration:
    """Return the document without the records of paths outside ``roots``. Those of directories above a root are
    reported, because they apply to its files. Records that have no path stay."""
    changes: dict[str, Any] = {}
    for section in PATH_SECTIONS:
        records: list[PathRecord] | None = getattr(configuration, section)
        if records is None:
            continue
        inside = []
        for record in records:
            if any(paths.is_inside(record.path, root) for root in roots):
                inside.append(record)
            elif any(paths.is_inside(root, record.path) for root in roots) and not _is_plain_bucket(section, record):
                omissions.add(NOUNS[section], "only a part of the directory is copied", record.path, is_expected=True)
        changes[section] = inside
    return configuration.model_copy(update=changes)


def _is_plain_bucket(section: Section, record: PathRecord) -> bool:
    return section == "buckets" and record.model_dump(exclude_defaults=True).keys() == {"path"}


def is_part_of_policy(path: str, listing: bool) -> bool:
    return path != paths.ROOT and not (buckets.is_bucket_path(path) and listing)


def ignores_public_acls(configuration: Configuration) -> bool:
    return bool((configuration.settings or {}).get("ignore_public_acls"))


def records_by_key(configuration: Configuration, section: Section) -> dict[str, Any] | None:
    """Return the values of a section by their keys; None if it is not described. The origins are one value."""
    found = getattr(configuration, section)
    if found is None or section == "settings":
        return found  # type: ignore[no-any-return]
    if section == "cors_origins":
        return {"origins": found} if found else {}
    return {record.key: record for record in found}


class Change(NamedTuple):
    """A difference in one record: a cluster has ``old`` and should have ``new``. None means that there is no record.
    A setting's value is a number, and that of "cors_origins" is the whole list."""

    section: Section
    key: str
    old: Any
    new: Any

    @property
    def label(self) -> str:
        """The path or name by which people know the record."""
        record = self.new or self.old
        return record.path if isinstance(record, PathRecord) else self.key


def compare(wanted: Configuration, present: Configuration) -> list[Change]:
    """Return the changes that give a cluster with the ``present`` configuration the ``wanted`` one, in the sections
    that ``wanted`` describes.

    Snapshots are not compared. Settings, buckets and object lock are never removed, and neither is a record that may
    only be missing because it could not be read, unless it grants access.
    """
    changes = []
    for section in SECTIONS:
        new_records = records_by_key(wanted, section)
        if new_records is None or section == "snapshots":
            continue
        old_records = records_by_key(present, section) or {}
        for key, new in new_records.items():
            old = old_records.get(key)
            if not _is_satisfied(new, old, wanted):
                changes.append(Change(section, key, old, new))
        is_uncertain = section in wanted.incomplete and section not in ACCESS_SECTIONS
        if section not in ("settings", "buckets", "locks") and not is_uncertain:
            changes += [Change(section, key, old, None) for key, old in old_records.items() if key not in new_records]
    return changes


def _is_satisfied(new: object, old: object, wanted: Configuration) -> bool:
    if new == 0 and old is None:  # a setting that is off, and that a cluster in the previous format lacks
        return True
    if not isinstance(new, PathRecord | NamedRecord) or not isinstance(old, PathRecord | NamedRecord) or new == old:
        return new == old
    ignored = {"last_used_ms"}
    if getattr(new, "created_ms", None) is None:
        ignored.add("created_ms")
    if not getattr(new, "ancestors", None):
        ignored.add("ancestors")
    if wanted.tokens is None or getattr(new, "owner", None) is None:  # an owner is one of the tokens
        ignored.add("owner")
    if isinstance(new, PublicShareRecord) and not new.suspended:  # the cluster may have restrictions of its own
        ignored.add("suspended")
    return new.model_dump(exclude=ignored) == old.model_dump(exclude=ignored)
