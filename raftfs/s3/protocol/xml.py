"""S3's XML: writes answers from trees of plain values, and parses the documents of requests.

A tree is a mapping from the names of elements to their contents: a text, a number, a flag, another tree, or a list for
an element that occurs several times. None leaves an element out.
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
"""Markup, and characters that XML 1.0 cannot contain; clients get those with ``encoding-type=url``."""

Elements: TypeAlias = "Mapping[str, Elements | None]"
"""Name → content of the elements that an element of a request may contain. With a ``*`` after the name, the element may
occur several times."""
TEXT: Final[Elements] = {}
"""The content of an element that has only text."""
UNSUPPORTED: Final = None
"""The content of an element that asks for something that raftfs does not provide."""

Value: TypeAlias = "str | int | bool | datetime | Mapping[str, Value] | Sequence[Value] | None"


class ListedKey(str):
    """A key in a listing. Characters that XML 1.0 forbids are written as character references, as AWS writes them:
    with a replacement character it would be the name of another object."""


def render(name: str, content: Value, *, namespace: bool = True) -> bytes:
    """Return a document with the root element ``name``. ``namespace``: whether it has that of S3."""
    pieces: list[str] = []
    _write(name, "" if content is None else content, pieces)
    if namespace:
        pieces[0] = pieces[0].replace(">", f' xmlns="{NAMESPACE}">', 1)
    return f"{_DECLARATION}{''.join(pieces)}".encode("utf-8", "backslashreplace")


def _write(name: str, value: Value, pieces: list[str]) -> None:
    """Add an element to ``pieces``. The types that are quick to test come first, as lists have thousands of values."""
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
    """Return a time in the format of S3's XML."""
    return when.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"


def from_ms(ms: int) -> datetime:
    """Return the time ``ms`` milliseconds after the beginning of 1970."""
    return datetime.fromtimestamp(ms / 1000, UTC)


class Element:
    """An element in the document of a request. Names have no namespace."""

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
        """Return the text of the child ``name`` with all spaces, None if there is no such child."""
        child = self.first(name)
        return None if child is None else child.content

    def stripped_text(self, name: str) -> str | None:
        """Return the same without spaces around it: for numbers, dates and the constants of S3."""
        said = self.text(name)
        return None if said is None else said.strip()

    def required_text(self, name: str) -> str:
        """Return the text of the child ``name``. Raises S3Error if there is no such child."""
        if (said := self.text(name)) is None:
            raise S3Error("MalformedXML", f"{self.name} requires the element {name}")
        return said

    @property
    def content(self) -> str:
        """The text of this element."""
        return self._found.text or ""


def parse(body: bytes, root: str, known: Elements) -> Element:
    """Parse the document of a request and return its root element, which must have the name ``root``. Elements that are
    not ``known`` are logged and removed. Raises S3Error."""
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
