"""Commands that erase the bytes of permanently deleted versions."""

from typing import Annotated

from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare


@declare(Weight.MODERATE, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=5)
class TruncateContent(BaseCommand, frozen=True, tag="TruncateContent"):
    """Truncate the ``content`` of a forgotten version to ``size`` bytes; no version may use the rest. A long tail takes
    several commands: ``Result.pruned`` is 1 while part of it remains. ``queued``: the version's id in the erasure
    queue; with 0, the whole queue is searched."""

    content: int
    size: int
    queued: Annotated[int, Added(6, always_encoded=True)] = 0


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=5)
class ReplaceChunk(BaseCommand, frozen=True, tag="ReplaceChunk"):
    """Replace the chunk at ``offset`` of ``content`` with the chunks of ``upload``, which holds only the part of the
    chunk that the content uses. The upload is consumed. Readers see no change."""

    content: int
    offset: int
    upload: int


@declare(Weight.MODERATE, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=5)
class Erase(BaseCommand, frozen=True, tag="Erase"):
    """One step of erasing forgotten versions (see ``erasure.batches``): delete some pieces of deleted contents, and
    strip the metadata from the stored results numbered ``outcomes``. With ``seal``, ``versions`` are removed from the
    erasure queue, and the members wipe everything deleted so far."""

    outcomes: list[int] = []
    versions: list[int] = []
    seal: bool = False
