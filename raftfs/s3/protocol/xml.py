"""S3's XML: renders responses from trees of Python values, and parses request bodies.

A tree maps element names to their contents: a string, number, boolean or time, another tree, or a list for a repeated
element. None omits the element.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final, TypeAlias
from xml.etree import ElementTree
from xml.parsers.expat import ExpatError

from raftfs.s3.protocol.errors import S3Error, not_implemented
from raftfs.s3.protocol.ignored_names import log_ignored

NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
_DECLARATION: Final = '<?xml version="1.0" encoding="UTF-8"?>\n'
_ESCAPED: Final = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "\r": "&#13;"}
_SPECIAL: Final = re.compile("[&<>\x00-\x08\x0b-\x1f\ufffe\uffff]")
"""Markup, and the characters that XML 1.0 forbids, which clients can request with ``encoding-type=url``."""

Elements: TypeAlias = "Mapping[str, Elements | None]"
"""The allowed children of a request element: name → schema. A ``*`` after the name allows repetition."""
TEXT: Final[Elements] = {}
"""The schema of an element that contains only text."""
UNSUPPORTED: Final = None
"""The schema of an element that requests a feature that raftfs does not provide."""

Value: TypeAlias = "str | int | bool | datetime | Mapping[str, Value] | Sequence[Value] | None"


class ListedKey(str):
    """A key in a listing. As on AWS, characters that XML 1.0 forbids are written as character references, because a
    replacement character would turn the key into that of another object."""


def render(name: str, content: Value, *, namespace: bool = True) -> bytes:
    """Return an XML document with the root element ``name``, in the S3 namespace if ``namespace`` is True."""
    pieces: list[str] = []
    _write(name, "" if content is None else content, pieces)
    if namespace:
        pieces[0] = pieces[0].replace(">", f' xmlns="{NAMESPACE}">', 1)
    return f"{_DECLARATION}{''.join(pieces)}".encode("utf-8", "backslashreplace")


def _write(name: str, value: Value, pieces: list[str]) -> None:
    """Append an element to ``pieces``. Cheap type checks come first, because listings have thousands of values."""
    if value is None:
        return
    if isinstance(value, (str, int, datetime)):
        pieces.append(f"<{name}>{_text(value)}</{name}>")
    elif isinstance(value, Mapping):
        pieces.append(f"<{name}>")
        for child, content in value.items():
            _write(child, content, pieces)
        pieces.append(f"</{name}>")
    else:
        for each in value:
            _write(name, each, pieces)


def _text(value: str | int | datetime) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, datetime):
        return format_time(value)
    if isinstance(value, ListedKey):
        return _SPECIAL.sub(lambda found: _ESCAPED.get(found[0]) or f"&#x{ord(found[0]):x};", value)
    return _SPECIAL.sub(lambda found: _ESCAPED.get(found[0], "\ufffd"), str(value))


def format_time(when: datetime) -> str:
    """Format a time as ISO 8601 in UTC with milliseconds, as S3 does."""
    return when.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"


def from_ms(ms: int) -> datetime:
    return datetime.fromtimestamp(ms / 1000, UTC)


class Element:
    """An element of an XML request body. Names exclude the namespace."""

    def __init__(self, found: ElementTree.Element) -> None:
        self._found = found

    @property
    def name(self) -> str:
        return self._found.tag.rpartition("}")[2]

    @property
    def children(self) -> list[Element]:
        return list(map(Element, self._found))

    def all(self, name: str) -> list[Element]:
        return [child for child in self.children if child.name == name]

    def first(self, name: str) -> Element | None:
        return next(iter(self.all(name)), None)

    def text(self, name: str) -> str | None:
        """Return the text of the child ``name`` with its whitespace, or None if there is no such child."""
        child = self.first(name)
        return None if child is None else child.content

    def stripped_text(self, name: str) -> str | None:
        """Return ``child_text(name)`` without surrounding whitespace, for numbers, dates and S3 constants."""
        said = self.text(name)
        return None if said is None else said.strip()

    def required_text(self, name: str) -> str:
        """Return the text of the child ``name``, or raise MalformedXML if there is no such child."""
        if (said := self.text(name)) is None:
            raise S3Error("MalformedXML", f"{self.name} requires the element {name}")
        return said

    @property
    def content(self) -> str:
        return self._found.text or ""


def parse(body: bytes, root: str, known: Elements) -> Element:
    """Parse a request body and return its element ``root``. Elements not in ``schema`` are logged and removed."""
    if b"<!DOCTYPE" in body or b"<!ENTITY" in body:  # no client needs them, and entities can expand to any size
        raise S3Error("MalformedXML")
    try:
        tree = ElementTree.fromstring(body)
    except (ElementTree.ParseError, ExpatError, ValueError, LookupError):
        raise S3Error("MalformedXML") from None
    found = Element(tree)
    if found.name != root:
        raise S3Error("MalformedXML", f"The root element must be {root}, not {found.name}")
    _check(tree, known)
    return found


def _check(parent: ElementTree.Element, known: Elements) -> None:
    if not len(parent):
        return
    where = Element(parent).name
    if not known:  # the text would end at the child, and a truncated key names another object
        raise S3Error("MalformedXML", f"{where} must contain only text")
    # Case is ignored, so that <VersionID> does not turn the deletion of a version into that of the object.
    spellings = {name.removesuffix("*").lower(): name for name in known}
    kept, seen = list[ElementTree.Element](), set[str]()
    for child in parent:
        name = Element(child).name
        if (spelling := spellings.get(name.lower())) is None:
            log_ignored("XML element", name, where)
            continue
        if (content := known[spelling]) is UNSUPPORTED:
            raise not_implemented(f"the element {name} in {where}")
        if spelling in seen and not spelling.endswith("*"):
            raise S3Error("MalformedXML", f"{where} contains more than one {name} element")
        seen.add(spelling)
        child.tag = spelling.removesuffix("*")
        _check(child, content)
        kept.append(child)
    parent[:] = kept
