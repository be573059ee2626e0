"""Path completion for bash, zsh and fish (through typer) and for ``raftfs shell`` (through readline)."""

from __future__ import annotations

import glob
import os
import re
from typing import TYPE_CHECKING, Final

from raftfs.errors import RaftfsError
from raftfs_cli.arguments import connection
from raftfs_cli.terminal.file_names import IN_STORE

if TYPE_CHECKING:
    from raftfs.client import AsyncClient

_NAMES_MAX: Final = 200  # more than a user would read
_WAIT_S: Final = 2.0  # short, because the user is waiting after a key press
_UNSAFE: Final = re.compile(r"[^\w%+,./-]")

_is_named = False  # True if ``raftfs:`` precedes the word being completed


def remote_paths(incomplete: str) -> list[str]:
    """Return the store paths with this prefix, or none if no server responds. Directories end with a slash."""
    if incomplete.startswith(IN_STORE):
        return [IN_STORE + path for path in remote_paths(incomplete.removeprefix(IN_STORE))]

    async def look(client: AsyncClient) -> list[str]:
        found = await _list_matches(client, incomplete)
        if len(found) == 1 and found[0].endswith("/"):
            # Offering the directory's entries as well stops the shell from appending a space.
            found += await _list_matches(client, found[0])
        return found

    try:
        return connection.run(look, talks=False)
    except (RaftfsError, OSError):
        return []


def paths_of_both(incomplete: str) -> list[str]:
    """Complete a store path if the text starts with ``raftfs:``, otherwise a local path."""
    return (remote_paths if _is_named or incomplete.startswith(IN_STORE) else local_paths)(incomplete)


def join_words() -> None:
    """Pass only ``/a`` of ``raftfs:/a`` to typer: bash splits the word at the colon and replaces only the last part."""
    global _is_named
    words, number = os.environ["COMP_WORDS"].split("\n"), int(os.environ["COMP_CWORD"])
    if number > 2 and f"{words[number - 2]}{words[number - 1]}" == IN_STORE:
        del words[number - 2 : number]
        os.environ |= {"COMP_WORDS": "\n".join(words), "COMP_CWORD": str(number - 2)}
        _is_named = True


def local_paths(incomplete: str) -> list[str]:
    found = sorted(glob.iglob(f"{glob.escape(incomplete)}*"))[:_NAMES_MAX]
    return [f"{name}/" if os.path.isdir(name) else name for name in found if not _UNSAFE.search(name)]


async def _list_matches(client: AsyncClient, begun: str) -> list[str]:
    folder, slash, start = begun.rpartition("/")
    page = await client.list_page(folder or "/", glob=f"{glob.escape(start)}*", limit=_NAMES_MAX, timeout=_WAIT_S)
    names = [f"{folder}{slash}{entry.name}{'/' if entry.type == 'directory' else ''}" for entry in page.entries]
    # Shells quote completions in different ways, so omit names that need quoting.
    return [name for name in names if not _UNSAFE.search(name)]
