"""The stored form of a credential's lineage; see ``lineage``. It is JSON, so that SQL can search it for an ancestor."""

from collections.abc import Sequence
from typing import Final

import msgspec

from raftfs.server.state.commands import Ancestor, Author, Person

_decoder: Final = msgspec.json.Decoder(list[Ancestor])


def encode_lineage(lineage: Sequence[Ancestor]) -> str | None:
    return msgspec.json.encode(lineage).decode() if lineage else None


def decode_lineage(stored: str | None) -> list[Ancestor]:
    return [] if stored is None else _decoder.decode(stored)


def ancestor_pattern(ancestor_id: str) -> str:
    """Return the text that exactly the lineages with this ancestor contain. JSON escapes the quotes inside an id."""
    return f"[{msgspec.json.encode(ancestor_id).decode()},"


def person_ancestor_id(person: Person) -> str:
    return f"person:{person.provider}:{person.subject}"


def author_id(author: Author) -> str:
    """Return the id of a caller without a stored token: a root token or a member."""
    return f"{author.type}:{author.name}"


def without_importers(lineage: Sequence[Ancestor]) -> list[Ancestor]:
    """Return the part of a lineage that is the same in all copies of a credential. Its last entry is the creator."""
    return [one for one in lineage if not one.is_importer]
