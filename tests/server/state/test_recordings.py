"""Every released format has recordings, and they are complete. ``test_format_stability.py`` replays the logs."""

from collections.abc import Iterator
from functools import cache
from typing import Annotated, get_args

import msgspec
import pytest

import raftfs
from raftfs.server.state.command_properties import Added, added_fields
from raftfs.server.state.commands import (
    AccessPolicy,
    BucketPolicy,
    Code,
    Command,
    Condition,
    Envelope,
    SwitchFormat,
    decode_envelope,
)
from raftfs.server.state.formats import min_format_for_records
from raftfs.server.state.standby_markers import FailedReplicationPath, StandbyMarker, StandbyMarkerChange
from tests.server.state.recorded_logs import log_path, read_log
from tests.support.releases import RELEASES, released_formats
from tests.system.upgrades import crashed_clusters
from tests.system.upgrades.recorded_data import archive_path

FULLY_RECORDED = [format for format in released_formats() if format >= 5]
"""The logs of earlier formats have no results, and their only recorded data is that of a crashed cluster."""
ADVICE = "record it with the code of its release, as in tests/recorders/"
ADDED_TO_RECORDS = {
    6: {
        (Envelope, "grants_digest"),
        (BucketPolicy, "writable"),
        (StandbyMarker, "version_cursor"),
        (StandbyMarkerChange, "progress"),
        (StandbyMarkerChange, "directories"),
    },
    7: {(AccessPolicy, "denials")},
    11: {(Condition, "unchanged_since")},
}
"""The fields that a format added to records other than commands."""

fields_of = cache(msgspec.structs.fields)


@pytest.mark.parametrize("format", released_formats())
def test_released_format_has_a_recorded_log(format: int) -> None:
    assert log_path(format).exists(), ADVICE


@pytest.mark.parametrize("format", FULLY_RECORDED)
def test_released_format_has_recorded_data_directories_and_backups(format: int) -> None:
    assert archive_path(released_formats()[format]).exists(), ADVICE


def test_each_older_release_has_a_recorded_crashed_cluster() -> None:
    older = {format for format, release in released_formats().items() if release != raftfs.__version__}
    assert older <= RELEASES.keys()
    assert all(crashed_clusters.archive_path(format).exists() for format in RELEASES), ADVICE


def recorded_envelopes(format: int, *, accepted: bool) -> Iterator[Envelope]:
    """Yield the commands that were accepted, or else rejected, since the log switched to ``format``."""
    is_active = False
    for entry in read_log(log_path(format)):
        for data, code in zip(entry.commands, entry.codes, strict=True):
            envelope = decode_envelope(data)
            if envelope.key is not None:  # the result may be that of another command with the same key
                continue
            is_accepted = code < Code.NOT_FOUND
            if isinstance(envelope.command, SwitchFormat) and is_accepted:
                is_active = envelope.command.version == format
            if is_active and is_accepted == accepted:
                yield envelope


@pytest.mark.parametrize("accepted", [True, False], ids=["accepted", "rejected"])
@pytest.mark.parametrize("format", FULLY_RECORDED)
def test_recorded_log_has_every_command(format: int, accepted: bool) -> None:
    recorded = {type(envelope.command) for envelope in recorded_envelopes(format, accepted=accepted)}
    assert recorded == {kind for kind in get_args(Command) if kind.properties.since <= format}


def fields_in_format(kind: type[Command], format: int) -> list[str]:
    later = {field.name for field in added_fields(kind) if field.added.since > format}
    return [name for name in kind.__struct_fields__ if name not in later]


@pytest.mark.parametrize("format", FULLY_RECORDED)
def test_fields_that_a_release_lacked_are_declared_as_added(format: int) -> None:
    """A release encodes all fields that it knows. If this fails for a new field, annotate it with ``Added``."""
    recorded = {}
    for entry in read_log(log_path(format)):
        for data in entry.commands:
            _tag, *values = msgspec.msgpack.decode(data)[0]
            recorded[type(decode_envelope(data).command)] = len(values)
    assert recorded == {kind: len(fields_in_format(kind, format)) for kind in recorded}


def encoded_lengths(value: object, raw: object) -> Iterator[tuple[type, int]]:
    """Yield the number of encoded fields of each record in ``value``, which was decoded from ``raw``."""
    if isinstance(value, msgspec.Struct) and value.__struct_config__.array_like:
        if value.__struct_config__.tag is not None:
            raw = raw[1:]
        yield type(value), len(raw)
        value = msgspec.structs.astuple(value)
    elif isinstance(value, dict):
        raw = [raw[key] for key in value]
        value = list(value.values())
    if isinstance(value, list | tuple):
        for item, raw_item in zip(value, raw, strict=False):
            yield from encoded_lengths(item, raw_item)


def record_types_in_format(annotation: object, format: int) -> Iterator[type]:
    """Omit the records that only fields of later formats contain."""
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        yield annotation
        for field in fields_of(annotation)[: len(fields_in_format(annotation, format))]:
            yield from record_types_in_format(field.type, format)
    for argument in get_args(annotation):
        yield from record_types_in_format(argument, format)


def test_fields_of_nested_records_that_the_last_release_lacked_are_declared_as_added() -> None:
    format = max(FULLY_RECORDED)
    recorded = {FailedReplicationPath: 3}  # the log of format 7 happens to have none
    for entry in read_log(log_path(format)):
        for data in entry.commands:
            for kind, length in encoded_lengths(decode_envelope(data).command, msgspec.msgpack.decode(data)[0]):
                recorded[kind] = max(length, recorded.get(kind, 0))
    released = set()
    for command in get_args(Command):
        if command.properties.since <= format:
            released.update(record_types_in_format(command, format))
    # Bucket settings are encoded by name.
    records = [kind for kind in released - set(get_args(Command)) if kind.__struct_config__.array_like]
    declared = {kind: len(fields_in_format(kind, format)) for kind in records}
    assert declared == {kind: recorded.get(kind) for kind in records}


class Inner(msgspec.Struct):
    size: Annotated[int, Added(9)] = 0


class Outer(msgspec.Struct):
    groups: dict[str, list[Inner | None]]


def test_added_field_of_a_nested_record_requires_its_format() -> None:
    assert min_format_for_records(Outer({"a": [None, Inner()]})) == 0
    assert min_format_for_records(Outer({"a": [None, Inner(), Inner(size=1)]})) == 9


def used_fields(value: object) -> Iterator[tuple[type, str]]:
    """Yield the fields that differ from their defaults, also those of nested records and operations."""
    if isinstance(value, list):
        for item in value:
            yield from used_fields(item)
    elif isinstance(value, msgspec.Struct):
        for field in fields_of(type(value)):
            found = getattr(value, field.name)
            default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            if found != default:
                yield type(value), field.name
                yield from used_fields(found)


@pytest.mark.parametrize("format", [format for format in FULLY_RECORDED if format >= 6])
def test_recorded_log_uses_every_field_that_its_format_added(format: int) -> None:
    added = set()
    for kind in get_args(Command):
        added |= {(kind, field.name) for field in added_fields(kind) if field.added.since == format}
        if kind.properties.since == format:
            added |= {(kind, name) for name in fields_in_format(kind, format)}
    used = set(used_fields(list(recorded_envelopes(format, accepted=True))))
    assert (added | ADDED_TO_RECORDS.get(format, set())) - used == set()
