"""The marker: a file of the target that says what it has of the source. Every transaction of a replicator requires the
marker that it has read, and replaces it; so of two replicators, or two attempts, only one makes a change."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from raftfs.client import AsyncClient
from raftfs.errors import BadAnswer, NotFound, PreconditionFailed

FOLDER: Final = "/.raftfs-follow"
"""The target's directory for the marker. That of a source, which may be a target itself, is not followed."""
PATH: Final = f"{FOLDER}/marker.json"


class Marker(msgspec.Struct, frozen=True, kw_only=True):
    """A target's record of its source, and of the revision that it has reached."""

    source: str
    """The source's cluster id."""
    paths: list[str]
    """The files and directories that are followed."""
    revision: int | None = None
    """The target has all changes of the source up to this revision; None while the first copy is made."""
    time_ms: int | None = None
    """When the source had that revision."""
    is_whole: bool = False
    """True if the target has no later change. False while it gets more changes than fit into one transaction."""
    whole_at: int | None = None
    """Unless ``is_whole``: the target's own revision at which it was so last."""
    is_promoted: bool = False
    """True if the target is a store of its own by now."""


class Stored(NamedTuple):
    """A marker, and the revision of its file at the target."""

    marker: Marker
    version: int


def encode(marker: Marker) -> bytes:
    return msgspec.json.encode(marker) + b"\n"


async def load(target: AsyncClient) -> Stored | None:
    """Return the marker of a store; None if it has never followed another one."""
    try:
        page = await target.list_page(FOLDER)
        version = next((entry.revision for entry in page.entries if entry.path == PATH), None)
        if version is None:
            return None
        return Stored(msgspec.json.decode(await target.read(PATH, revision=page.revision), type=Marker), version)
    except NotFound:
        return None
    except msgspec.MsgspecError as error:
        raise BadAnswer(f"{PATH} is no marker ({error}): bring back its last version with `raftfs undelete`") from None


async def _require(target: AsyncClient) -> Stored:
    if (stored := await load(target)) is None:
        raise NotFound(f"{target.options.endpoints[0]} follows no other store: it has no {PATH}")
    return stored


async def read_marker(target: AsyncClient) -> Marker:
    """Return what a target has of its source. Raises NotFound if it has never followed one."""
    return (await _require(target)).marker


async def promote(target: AsyncClient) -> Marker:
    """Make a target a store of its own, and return what it has of the source. No replicator changes it after that, even
    one that still runs. The source is not needed. Raises as ``read_marker``."""
    while True:
        marker, version = await _require(target)
        if marker.is_promoted:
            return marker
        try:
            await target.write(PATH, encode(msgspec.structs.replace(marker, is_promoted=True)), if_match=version)
        except PreconditionFailed:  # a replicator was quicker
            continue
