"""Decides which omissions make a backup or a restore incomplete: all but those with one of the reasons here.

Backups store the reasons of their omissions, so the texts of these are part of the backup format.
"""

from collections.abc import Iterable
from typing import Final

from raftfs.copying.portable.configuration_writer import HAS_EXPIRED, KEEPS_OWN, KEEPS_OWN_TOKEN, NO_DIRECTORY
from raftfs.copying.portable.omissions import Omission

WITHOUT_SECRETS: Final = "--no-secrets was given"
WITHOUT_FORMER_VERSIONS: Final = "--no-former-versions was given"
WITHOUT_HISTORY: Final = "--no-history was given"
WITHOUT_LOCK: Final = "--no-object-lock was given"
LOCK_NOT_REQUESTED: Final = "see --object-lock"
DELETED: Final = "deleted during the backup"
CREATED_LATER: Final = "it was created after the backup had started"
NOT_KEPT: Final = "neither a history policy nor a lock keeps it now"
NO_ROOM_FOR_ETAG: Final = "the file's metadata is too large to store it as well"
OUTSIDE_BUCKET: Final = "it applies to the whole cluster"

_EXPECTED: Final = frozenset(
    {
        WITHOUT_SECRETS,
        WITHOUT_FORMER_VERSIONS,
        WITHOUT_HISTORY,
        WITHOUT_LOCK,
        LOCK_NOT_REQUESTED,
        DELETED,
        CREATED_LATER,
        NOT_KEPT,
        NO_ROOM_FOR_ETAG,
        OUTSIDE_BUCKET,
        HAS_EXPIRED,
        NO_DIRECTORY,  # it was created after the backup had started, or a share has outlasted it
        KEEPS_OWN,
        KEEPS_OWN_TOKEN,
    }
)


def describe_missing(omissions: Iterable[Omission], prefix: str) -> tuple[str, ...]:
    return tuple(f"{prefix}{one}" for one in omissions if one.reason not in _EXPECTED)


def describe_expected(omissions: Iterable[Omission], prefix: str) -> tuple[str, ...]:
    return tuple(f"{prefix}{one}" for one in omissions if one.reason in _EXPECTED)
