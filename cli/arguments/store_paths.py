"""Arguments that are store paths: the optional ``raftfs:`` or ``NAME:`` prefix, shell completion and glob patterns."""

import re
from typing import Any, Final, NamedTuple
lazy from collections.abc import Iterable

import typer

from raftfs.client import connections
from raftfs.common.disk import remote_spellings
from raftfs.common.patterns import escape
from raftfs.errors import InvalidPath, NotADirectory, NotFound
from raftfs_cli import selection
from raftfs_cli.arguments.completion import complete_store_path
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.moments import as_point_in_time
lazy from raftfs.models import Entry

_WILDCARD: Final = re.compile(r"[*?]")
"""A ``[`` alone is not a wildcard: many names contain one, and ``rm`` of such a file must not remove others."""


def path_argument(*, metavar: str | None = None, help: str | None = None) -> Any:
    return typer.Argument(metavar=metavar, help=help, autocompletion=complete_store_path, callback=strip_store_prefix)


def strip_store_prefix[PathsT: (str, "list[str]", None)](given: PathsT) -> PathsT:
    """Like ``to_store_path``, for the value of an argument."""
    if given is None:
        return None
    if isinstance(given, str):
        return to_store_path(given)
    return [to_store_path(word) for word in given]


def to_store_path(word: str) -> str:
    """Return a path without its ``raftfs:`` or ``NAME:`` prefix, and select its cluster for the command. Raises
    InvalidPath."""
    if word == "-":  # standard input, for the commands that accept it
        return word
    location = selection.parse_location(word)
    if location is None:
        reject_remote_spelling(word)
        location = selection.StoreLocation(None, word)
    selection.add_path(location.connection)
    return location.path


def reject_remote_spelling(word: str) -> None:
    """Raise InvalidPath if a path without a known prefix looks remote. ``prdo:/a`` would be a valid path in the current
    cluster, but is far more likely a misspelled connection, or one that this machine lacks."""
    if not remote_spellings.is_remote(word):
        return
    name = word.partition(":")[0]
    if remote_spellings.is_url(word):
        problem = f"{word} is a URL, but a path in the store is required: write it as /DIR/FILE, or as /BUCKET/KEY"
    elif name + ":" == selection.URI_PREFIX or connections.is_saved(name):
        problem = f"{word} starts with a cluster's name, which this argument does not take"
    elif connections.is_valid_name(name):
        problem = f"{word}: there is no connection named {name} (see `raftfs connection list`)"
    else:
        problem = f"{word} looks like a remote location, but a path in the store is required"
    literal = "/" + word.replace("//", "/")
    raise InvalidPath(f"{problem}. For a path of that name in the store, write {literal}", outcome="not_applied")


def require_plain_paths[PathsT: (str, "list[str]", None)](given: PathsT) -> PathsT:
    """Check the value of an argument whose cluster is selected by other arguments, so that it takes no prefix."""
    if isinstance(given, str):
        reject_remote_spelling(given)
    elif given is not None:
        for word in given:
            reject_remote_spelling(word)
    return given


def may_be_pattern(word: str) -> bool:
    return _WILDCARD.search(word) is not None


class Match(NamedTuple):
    """A path that an argument selects."""

    path: str
    entry: Entry | None  # None if the argument was no pattern, so that the path has not been looked up

    @property
    def listed_file(self) -> Entry | None:
        return self.entry if self.entry is not None and self.entry.type == "file" else None


async def expand_globs(client: AsyncClient, words: Iterable[str], **freshness: Any) -> list[Match]:
    """Expand glob patterns to store paths; the name of an existing file is taken literally. ``*``, ``?`` and ``**`` are
    wildcards, and so is ``[ab]`` if combined with one of them. Raises NotFound if a pattern matches nothing.

    ``[`` alone makes no pattern, so that running ``rm '/d[1].csv'`` twice cannot delete ``/d1.csv``.
    """
    found: list[Match] = []
    options = {name: value for name, value in freshness.items() if name == "revision" or value == "stale"}
    for word in words:
        pattern = await _to_glob_unless_existing(client, word, options) if may_be_pattern(word) else None
        if pattern is None:
            found.append(Match(word, None))
            continue
        matches = [Match(entry.path, entry) async for entry in client.glob(pattern, **options)]
        if not matches:
            raise NotFound(f"no files match {word}")
        found += sorted(matches, key=lambda match: match.path)
    return found


async def _to_glob_unless_existing(client: AsyncClient, word: str, options: dict[str, Any]) -> str | None:
    """Return ``word`` as a glob with existing path components escaped, or None if it names an existing file."""
    parts = word.split("/")
    for number, part in enumerate(parts):
        if _WILDCARD.search(part) and not await _exists(client, "/".join(parts[: number + 1]), options):
            return "/".join([*map(escape, parts[:number]), *escape_literal_parts(parts[number:])])
    return None


def escape_literal_parts(parts: list[str]) -> list[str]:
    return [part if _WILDCARD.search(part) else escape(part) for part in parts]


async def _exists(client: AsyncClient, path: str, options: dict[str, Any]) -> bool:
    try:
        await client.stat(path, **as_point_in_time(options))
    except NotFound, NotADirectory:
        return False
    return True
