"""The options of ``open``, which are those of ``read``, ``write`` or ``append``, depending on the mode."""

from collections.abc import Mapping
from typing import Any, Final, TypedDict

from raftfs.client.api.leases import HeldLease
from raftfs.client.http import encoding
from raftfs.client.http.encoding import Ack
from raftfs.client.options import check_duration
from raftfs.client.time_parsing import Moment
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models import Consistency, ObjectLockRequest
lazy from raftfs.client.api.file_objects.open_files import ModeLetter


class _CommonOptions(TypedDict, total=False):
    timeout: float | None


class ReadOptions(_CommonOptions, total=False):
    start: int
    stop: int | None
    consistency: Consistency
    max_staleness: float | None
    revision: StoreRevision | None
    at: Moment | None


class _ChangeOptions(_CommonOptions, total=False):
    if_match: FileRevision | None
    content_type: str | None
    parents: bool
    ack: Ack
    checksum: bool
    lease: HeldLease | None


class _ReplaceOptions(_ChangeOptions, total=False):
    if_absent: bool
    metadata: Mapping[str, str] | None
    in_place: bool
    object_lock: ObjectLockRequest | None
    public: bool


class _AppendOptions(_ChangeOptions, total=False):
    offset: int | None


class WriteOptions(_ReplaceOptions, _AppendOptions, total=False):
    pass


class OpenOptions(ReadOptions, WriteOptions, total=False):
    pass


_NAMES: Final[dict[ModeLetter, frozenset[str]]] = {
    "r": ReadOptions.__optional_keys__,
    "w": _ReplaceOptions.__optional_keys__,
    "x": _ReplaceOptions.__optional_keys__ - {"if_match"},
    "a": _AppendOptions.__optional_keys__,
}
_IGNORED_FOR_READING: Final = ("parents", "lease")  # released programs pass them in any mode


def select_options(kind: ModeLetter, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that are set. Raises TypeError for an unknown one, and ValueError if it does not fit the
    mode."""
    selected = {}
    for name, value in options.items():
        if name not in OpenOptions.__optional_keys__:
            known = ", ".join(sorted(_NAMES[kind]))
            raise TypeError(f"open() got an unexpected keyword argument {name!r}; mode {kind!r} takes {known}")
        if value is None or value is False or (kind == "r" and name in _IGNORED_FOR_READING):
            continue
        if name not in _NAMES[kind]:
            modes = " or ".join(repr(letter) for letter, names in _NAMES.items() if name in names)
            raise ValueError(f"{name} cannot be used with mode {kind!r}, only with {modes}")
        selected[name] = value
    return selected


def check_write_options(kind: ModeLetter, options: Mapping[str, Any]) -> dict[str, Any]:
    """Like ``select_options``, but also reject invalid values, which ``close`` would find only after all the work."""
    selected = select_options(kind, options)
    if kind == "x":
        selected["if_absent"] = True
    if "metadata" in selected:
        selected["metadata"] = encoding.check_metadata(selected["metadata"])
    if "timeout" in selected:
        check_duration("timeout", selected["timeout"])
    encoding.content_headers(selected.get("content_type"), selected.get("metadata"))
    encoding.condition_headers(selected.get("if_match"), selected.get("if_absent", False))
    return selected
