"""How to free space on a disk, given what uses it. No step is advised that would destroy data and free nothing."""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.wording import describe_duration, human_bytes
from raftfs.models.monitoring import BucketHistory

_ADVISED_PERCENTS_MIN: Final = 10  # of the used space; a smaller use gets no advice


class SharedFiles(NamedTuple):
    """The bytes of current files that would stay stored if the files were deleted and the history were emptied."""

    locked_bytes: int
    snapshot_bytes: int


_HARMLESS_TO_FREE: Final = ("uploads", "garbage")
_ADVICE: Final = {
    "history": "old versions and deleted files use {size}: lower history_age_s with `raftfs cluster settings`, which "
    "permanently deletes the older ones, or erase only deleted files with `raftfs trash empty PATH`",
    "snapshots": "snapshots keep {size} of replaced and deleted files: delete some with `raftfs snapshot delete`",
    "kept": "history policies keep {size} of old versions: see `raftfs history-policy list`, and shorten a policy or "
    "delete versions with `raftfs history delete`",
    "locked": "object lock and locked snapshots retain {size} until their locks end: enlarge the disk",
    "withheld": "this standby withholds {size} that its source has deleted: erase that with `raftfs replicate "
    "purge-withheld`",
    "readers": "open files keep {size} of replaced and deleted versions: `raftfs cluster status` names their readers; "
    "stop those, or revoke their tokens",
    "uploads": "unfinished uploads use {size}: see `raftfs uploads list`, and abort the abandoned ones with `raftfs "
    "uploads abort --idle 1h`",
    "garbage": "{size} is no longer needed: wait for its collection, which takes about {collection}, or up to "
    f"{describe_duration(limits.HISTORY_READ_S * 1000)} more after a permanent deletion",
    "metadata": "the database and the Raft log use {size}, which depends on the number of files and changes: enlarge "
    "the disk",
    "other": "{size} is not data of the store: look for other files on this disk, or enlarge it",
}


def advise(
    sizes: Counter[str], shared: SharedFiles, collection_s: float, histories: Sequence[BucketHistory] = ()
) -> list[str]:
    """Return advice for the largest use, and then for each other one that is a substantial part of the disk. If the
    largest can be freed without losing stored files, no step is advised that loses any. ``collection_s``: how long
    garbage stays."""
    collection = describe_duration(round(1000 * collection_s))
    advice: list[str] = []
    uses = sizes.most_common()
    if uses[0][0] in _HARMLESS_TO_FREE:
        uses = [(use, size) for use, size in uses if use in _HARMLESS_TO_FREE]
    for use, size in uses:
        if advice and size * 100 < sizes.total() * _ADVISED_PERCENTS_MIN:
            break
        if use == "files":
            advice.append(_advise_on_files(size, shared))
        else:
            advice.append(_ADVICE[use].format(size=human_bytes(size), collection=collection))
        if use == "history":
            advice += [f"{one.describe()}: {one.advise()}" for one in histories if one.will_fill_disk]
    return advice


def _advise_on_files(size: int, shared: SharedFiles) -> str:
    used = f"files use {human_bytes(size)}"
    if (size - shared.locked_bytes) * 100 < size * _ADVISED_PERCENTS_MIN:
        return f"{used}, and object lock or locked snapshots would retain them if they were deleted: enlarge the disk"
    advice = f"{used}: enlarge the disk, or delete files and then erase them with `raftfs trash empty PATH`"
    if shared.locked_bytes:
        advice += f" (locks would retain {human_bytes(shared.locked_bytes)} of them)"
    if shared.snapshot_bytes:
        advice += f" (snapshots would keep {human_bytes(shared.snapshot_bytes)} of them, so delete those too)"
    return advice
