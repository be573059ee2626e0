"""Adds authors to responses, for callers who may see them."""

from collections.abc import Iterable
from typing import Any, Final
from urllib.parse import quote

import msgspec

from raftfs.common.http import Request
from raftfs.common.protocol.headers import AUTHOR, WANTS_AUTHORS
from raftfs.server.api.protocol.operations import Parameter
from raftfs.server.service.caller import current_caller
from raftfs.server.state import Reader
from raftfs.server.state.commands import Author, Stat
from raftfs.server.state.tables.authorship import load_authors

WANTS_AUTHORS_HEADER: Final = Parameter(
    WANTS_AUTHORS,
    "Also report who made the last change. This requires read permission from a token, not from a share.",
    {"type": "string", "enum": ["true"]},
)
AUTHOR_HEADER: Final = Parameter(
    AUTHOR, f"With `{WANTS_AUTHORS}`, the `author` field of the `Entry`, if it has one, as percent-encoded JSON."
)


def wants_authors(request: Request) -> bool:
    return request.headers.get(WANTS_AUTHORS) == "true"


class VisibleAuthors:
    """Looks up authors for the current caller, also from other threads. A share does not reveal them, and neither does
    a directory that the caller sees only because it leads to readable paths."""

    def __init__(self, *, is_wanted: bool = True) -> None:
        self._caller = current_caller()
        self._is_shown = is_wanted and self._caller.share is None
        self._authors: dict[int | None, Author] = {}

    def load(self, reader: Reader, revisions: Iterable[int | None]) -> None:
        if self._is_shown:
            self._authors = reader.run_query(load_authors, revisions)

    def fields(self, path: str, **revisions: int | None) -> dict[str, Any]:
        """Return a JSON field for each of the loaded ``revisions`` that has an author."""
        if not self._authors or not self._caller.has_role(("get", "list", "list-versions"), path):
            return {}
        return {name: author_json(self._authors[at]) for name, at in revisions.items() if at in self._authors}

    def add_to_entries(self, entries: Iterable[dict[str, Any]]) -> None:
        for entry in entries if self._authors else ():
            entry |= self.fields(entry["path"], author=entry["revision"])


def author_headers(request: Request, reader: Reader, stat: Stat) -> dict[str, str]:
    authors = VisibleAuthors(is_wanted=wants_authors(request))
    authors.load(reader, [stat.revision])
    found = authors.fields(stat.path, author=stat.revision)
    return {AUTHOR: quote(msgspec.json.encode(found["author"]), safe='{}":,')} if found else {}


def author_json(author: Author) -> dict[str, str | None]:
    """Return a ``raftfs.models.Author`` as JSON."""
    provider, subject = author.provider or None, author.subject or None
    return {"type": author.type, "name": author.name, "provider": provider, "subject": subject}
