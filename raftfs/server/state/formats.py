"""The data format that a command requires.

The *active* format is part of the replicated state. Format-dependent code must use it, never the newest format that
this release supports, so that nodes with different releases compute the same state from the same log.
"""

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import UNDECIDED
from raftfs.server.state import commands as c
from raftfs.server.state.command_properties import added_fields, fields_with_nested_additions


def min_format_for_command(command: c.Command) -> int:
    """Return the oldest format that supports ``command`` and each of its fields that has a non-default value. An older
    release would ignore such a field and act as if it had the default."""
    needed = max(command.properties.since, _min_format_for_fields(command))
    if isinstance(command, c.WrappedWrite):
        needed = max(needed, min_format_for_command(command.file))
    elif isinstance(command, c.UploadBegin) and command.plan is not None:
        needed = max(needed, _min_format_for_fields(command.plan))
    elif isinstance(command, c.SetBucketPolicy) and command.policy is not None:
        needed = max(needed, _min_format_for_fields(command.policy))
    elif isinstance(command, (c.SetAccessPolicy, c.SetUser)):
        if any(policy.denials for policy in _policies_in(command)):
            needed = max(needed, Since.POLICY_RULES)
    elif isinstance(command, c.Transaction):
        needed = max([needed, *map(min_format_for_command, command.operations)])
        needed = max([needed, *map(_min_format_for_fields, command.conditions)])
        if command.marker is not None and command.marker.failures is not None:
            needed = max(needed, Since.FAILED_PATHS)
        if command.marker is not None and (command.marker.progress is not None or command.marker.directories):
            needed = max(needed, Since.KEPT_VERSIONS)
        if any(type(operation) is c.Undelete for operation in command.operations):
            needed = max(needed, Since.REVERT)
    return needed


def _min_format_for_fields(value: msgspec.Struct) -> int:
    needed = UNDECIDED
    for field in added_fields(type(value)):
        if getattr(value, field.name) != field.default:
            needed = max(needed, field.added.since)
    return needed


def min_format_for_records(value: object) -> int:
    """Return the oldest format that has the used fields of all records in ``value``, at any depth."""
    if isinstance(value, msgspec.Struct):
        needed = _min_format_for_fields(value)
        for name in fields_with_nested_additions(type(value)):
            needed = max(needed, min_format_for_records(getattr(value, name)))
        return needed
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        return max(map(min_format_for_records, value), default=UNDECIDED)
    return UNDECIDED


def min_format_to_propose(command: c.Command) -> int:
    """Like ``min_format_for_command``, but also for the fields of all nested records. The state machine must not use
    this: it has to reject a command at the same point as the release of the active format."""
    needed = min_format_for_command(command)
    for name in fields_with_nested_additions(type(command)):
        needed = max(needed, min_format_for_records(getattr(command, name)))
    return needed


def _policies_in(command: c.SetAccessPolicy | c.SetUser) -> list[c.AccessPolicy]:
    return command.built_in if isinstance(command, c.SetUser) else [command.policy]
