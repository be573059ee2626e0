"""The limits of a history policy, as options and in apply files."""

from collections.abc import Mapping
from typing import Final

from raftfs import limits
from raftfs.common.amounts import format_duration, parse_count, parse_whole_seconds
from raftfs.errors import InvalidRequest
from raftfs_cli.arguments.amounts import parsing_option
lazy from raftfs.models.buckets import HistoryPolicy

AGE_HELP: Final = "Keep versions this long after they were replaced or deleted, such as 90d, or `unlimited`."
VERSIONS_HELP: Final = "Keep at most N old versions of each file, or `unlimited`."

HistoryLimits = Mapping[str, int | None]
"""The fields of a ``HistoryPolicy`` that the user has specified. None is unlimited."""


def parse_age_limit(given: object) -> int | None:
    """Raises InvalidRequest."""
    if str(given).lower() == "unlimited":
        return None
    age_s = parse_whole_seconds(str(given))
    if age_s > limits.HISTORY_AGE_S_MAX:
        raise InvalidRequest(f"the longest age is {format_duration(limits.HISTORY_AGE_S_MAX)}, or `unlimited`")
    return age_s


def parse_versions_limit(given: object) -> int | None:
    """Raises InvalidRequest."""
    if str(given).lower() == "unlimited":
        return None
    versions = parse_count(str(given))
    if versions > limits.POLICY_VERSIONS_MAX:
        raise InvalidRequest(f"the largest number of versions is {limits.POLICY_VERSIONS_MAX}, or `unlimited`")
    return versions


def parse_history_options(age: str | None, versions: str | None, *, prefix: str = "--") -> HistoryLimits:
    found = {}
    if age is not None:
        with parsing_option(f"{prefix}age"):
            found["age_s"] = parse_age_limit(age)
    if versions is not None:
        with parsing_option(f"{prefix}versions"):
            found["versions"] = parse_versions_limit(versions)
    return found


def with_limits(present: HistoryPolicy | None, given: HistoryLimits) -> HistoryPolicy:
    """Return the policy with the ``given`` limits. An omitted one stays as it is; without a policy, it is unlimited."""
    return (present or HistoryPolicy()).model_copy(update=given)
