"""Says whether a path is public, and why. The nodes decide that; see ``raftfs.server.service.public_sources``."""

import shlex
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

from raftfs.common.wording import plural
from raftfs.errors import RaftfsError
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Entry
lazy from raftfs.models.public_access import PublicAccess, PublicEntry, PublicSource, in_effect

SEARCH_S: Final = 2.0
"""For how long a command searches a directory's files for an ACL."""
_NAMED_MAX: Final = 3
_SUSPENDING_SETTINGS: Final = frozenset(
    {"public_access_block", "ownership", "ignore_public_acls", "allow_anonymous_writes"}
)


def find_command(path: str) -> str:
    return f"`raftfs find {shlex.quote(path)} --public`"


def name_sources(sources: Sequence[PublicSource], bucket: str | None = None) -> str:
    """``bucket``: the path of a bucket whose own ACL and policy need no more than those words."""
    own_names = {"acl": "the ACL public-read", "policy": "a policy", "share": "a public share without listing"}
    names = []
    for source in sources:
        if source.path != bucket:
            names.append(source.describe())
        elif source.type == "acl" and source.name is not None:
            names.append("a public share")
        else:
            names.append(own_names[source.type])
    if len(names) > _NAMED_MAX:
        names[_NAMED_MAX:] = [f"{len(names) - _NAMED_MAX} more"]
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))


def describe_entry(access: PublicAccess) -> str | None:
    """Say whether anyone can read the file or list the directory. Return None if nothing concerns it."""
    own = [source for source in access.in_effect if source.covers == "entry"]
    if own:
        return f"yes, through {name_sources(own)}"
    if access.in_effect:
        return f"no, but files in it are, through {name_sources(access.in_effect)}"
    return f"no, despite {name_sources(access.sources)}" if access.sources else None


def describe_bucket_access(access: PublicAccess) -> str:
    """Say whether anything in a bucket is public."""
    if access.in_effect:
        return f"yes, through {name_sources(access.in_effect, access.path)}"
    if not access.is_complete:
        return f"unknown: not through a share or policy, but {find_command(access.path)} checks the ACLs of all files"
    return f"no, despite {name_sources(access.sources, access.path)}" if access.sources else "no"


def advise_ending(sources: Sequence[PublicSource], path: str) -> str:
    """Return the command that ends the first of the sources, and the one that shows what remains."""
    return f"end it with `{sources[0].ending_command(path)}`, and check with {find_command(path)}"


class PublicTally:
    """Counts the results of ``find --public`` by their source. Standard output has only paths, for other programs."""

    def __init__(self) -> None:
        self._counts = Counter[str]()

    def count(self, entry: Entry) -> bool:
        """Return True if the entry is public. Without sources, as in a listing of the past, its ACL decides."""
        if not isinstance(entry, PublicEntry):
            return entry.public
        effective = in_effect(entry.public_sources)
        state = "public through" if effective else "not listed, because suspended:"
        for source in effective or entry.public_sources:
            name = "their own ACL public-read" if source.name is None and not source.listing else source.describe()
            self._counts[f"{state} {name}"] += 1
        return bool(effective)

    def report(self) -> None:
        for what, count in self._counts.items():
            output.say(f"raftfs: {what}: {plural(count, 'path')}")


@asynccontextmanager
async def reporting_activation(client: AsyncClient, path: str, settings: Iterable[str]) -> AsyncIterator[None]:
    """Warn if the block, which changes these settings, activates suspended access at or below the path."""
    before = None
    if not _SUSPENDING_SETTINGS.isdisjoint(settings):
        before = await client.shares._explain_if_permitted(path)
    yield
    if before is None:
        return
    after = None
    with suppress(RaftfsError):  # the change was made, so the command has not failed
        after = await client.shares._explain(path, search_s=SEARCH_S if before.is_complete else None)
    suspended = {source.name for source in before.sources if source.is_suspended}
    if before.is_complete:  # the ACLs of files, which have no name, were suspended
        suspended.add(None)
    activated = [] if after is None else [source for source in after.in_effect if source.name in suspended]
    if activated:
        what = f"is in effect now, including {name_sources(activated)}"
    elif suspended and (after is None or (before.is_complete and not after.is_complete)):
        what = "is in effect now, if there was any"
    else:
        return
    output.say(f"raftfs: warning: suspended public access {what}. {find_command(path)} lists what is public")
