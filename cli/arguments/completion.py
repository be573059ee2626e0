"""Path completion for bash, zsh and fish (through typer) and for ``raftfs shell`` (through readline)."""

import glob
import os
import re
from contextlib import suppress
from typing import Final

from raftfs.client import connections
from raftfs.common import patterns
from raftfs.errors import RaftfsError
from raftfs_cli import selection
from raftfs_cli.arguments import connection
lazy from raftfs.client import AsyncClient

_MATCHES_MAX: Final = 200  # more than a user would read
_TIMEOUT_S: Final = 2.0  # short, because the user is waiting after a key press
_NEEDS_QUOTING: Final = re.compile(r"[^\w%+,./-]")

_split_prefix = ""  # the ``raftfs:`` or ``NAME:`` that precedes the word being completed


def complete_store_path(incomplete: str) -> list[str]:
    """Return the store paths with this prefix, or none if no server responds. Directories end with a slash."""
    typed_prefix = _store_prefix(incomplete)
    incomplete = incomplete.removeprefix(typed_prefix)
    prefix = typed_prefix or _split_prefix
    selection.clear_paths()
    selection.add_path(None if prefix in ("", selection.URI_PREFIX) else prefix.removesuffix(":"))

    async def list_completions(client: AsyncClient) -> list[str]:
        found = await _list_paths_with_prefix(client, incomplete)
        if len(found) == 1 and found[0].endswith("/"):
            # Offering the directory's entries as well stops the shell from appending a space.
            found += await _list_paths_with_prefix(client, found[0])
        return found

    try:
        return [typed_prefix + path for path in connection.run_with_client(list_completions, show_hint=False)]
    except RaftfsError, OSError:
        return []


def _store_prefix(word: str) -> str:
    """Return the ``raftfs:`` or ``NAME:`` with which a word starts, or an empty string."""
    name, colon, _ = word.partition(":")
    with suppress(RaftfsError):
        if colon and (name + colon == selection.URI_PREFIX or connections.is_saved(name)):
            return name + colon
    return ""


def complete_bucket_name(incomplete: str) -> list[str]:
    """Return the top-level directories with this prefix, or none if no server responds."""
    try:
        found = connection.run_with_client(lambda client: _list_paths_with_prefix(client, incomplete), show_hint=False)
    except RaftfsError, OSError:
        return []
    return [name.removesuffix("/") for name in found if name.endswith("/") and "/" not in name.strip("/")]


def complete_local_or_remote(incomplete: str) -> list[str]:
    """Complete a store path if the text starts with ``raftfs:`` or ``NAME:``, otherwise a local path."""
    if _split_prefix or _store_prefix(incomplete):
        return complete_store_path(incomplete)
    return complete_local_path(incomplete)


def fix_bash_word_split() -> None:
    """Pass only ``/a`` of ``raftfs:/a`` to typer: bash splits the word at the colon and replaces only the last part."""
    global _split_prefix
    words, number = os.environ["COMP_WORDS"].split("\n"), int(os.environ["COMP_CWORD"])
    if number > 2 and words[number - 1] == ":" and (prefix := _store_prefix(f"{words[number - 2]}:")):
        del words[number - 2 : number]
        os.environ |= {"COMP_WORDS": "\n".join(words), "COMP_CWORD": str(number - 2)}
        _split_prefix = prefix


def complete_local_path(incomplete: str) -> list[str]:
    found = sorted(glob.iglob(f"{glob.escape(incomplete)}*"))[:_MATCHES_MAX]
    return [f"{name}/" if os.path.isdir(name) else name for name in found if not _NEEDS_QUOTING.search(name)]


async def _list_paths_with_prefix(client: AsyncClient, prefix: str) -> list[str]:
    parent, slash, start = prefix.rpartition("/")
    page = await client.list_page(
        parent or "/", glob=patterns.starting_with(start), limit=_MATCHES_MAX, timeout=_TIMEOUT_S
    )
    names = [f"{parent}{slash}{entry.name}{'/' if entry.type == 'directory' else ''}" for entry in page.entries]
    # Shells quote completions in different ways, so omit names that need quoting.
    return [name for name in names if not _NEEDS_QUOTING.search(name)]
