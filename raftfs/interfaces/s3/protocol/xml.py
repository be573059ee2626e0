"""S3's XML: renders responses from trees of Python values, and parses request bodies.

A tree maps element names to their contents: a string, number, boolean or time, another tree, or a list for a repeated
element. None omits the element.
"""

import re
import time
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final, TypeAlias
from xml.etree import ElementTree

from raftfs.common.xml_parsing import InvalidXml, parse_xml
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error
from raftfs.interfaces.s3.protocol.ignored_names import log_ignored

NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
_ELEMENTS_MAX: Final = 200_000  # CompleteMultipartUpload lists up to 10,000 parts
_DECLARATION: Final = '<?xml version="1.0" encoding="UTF-8"?>\n'
_ESCAPES: Final = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "\r": "&#13;"}
_NEEDS_ESCAPE: Final = re.compile("[&<>\x00-\x08\x0b-\x1f\ufffe\uffff]")
"""Markup, and the characters that XML 1.0 forbids, which clients can request with ``encoding-type=url``."""
_MINUTES: Final = tuple(f"T{hour:02}:{minute:02}" for hour in range(24) for minute in range(60))
_SECONDS: Final = tuple(f":{number:02}" for number in range(60))
_MILLISECONDS: Final = tuple(f".{number:03}Z" for number in range(1000))
_DAY_MS: Final = 86_400_000

Schema: TypeAlias = "Mapping[str, Schema | None]"
"""The allowed children of a request element: name → schema. A ``*`` after the name allows repetition."""
TEXT: Final[Schema] = {}
"""The schema of an element that contains only text."""
UNSUPPORTED: Final = None
"""The schema of an element that requests a feature that raftfs does not provide."""
CLOSED: Final[Schema] = {"*": UNSUPPORTED}
"""Part of the schema of an element whose unknown children are rejected, because ignoring one could delete data."""
IN_SEQUENCE: Final = ""
"""The name in a tree for ``RawXml`` without an enclosing element: elements of several names whose order matters."""

Value: TypeAlias = "str | int | bool | datetime | Mapping[str, Value] | Sequence[Value] | None"


class ListedKey(str):
    """A key in a listing. As on AWS, characters that XML 1.0 forbids are written as character references, because a
    replacement character would turn the key into that of another object."""


class RawXml(str):
    """Element content that is already serialized XML and must not be escaped."""

    __slots__ = ()


def render_children(content: Mapping[str, Value]) -> str:
    """Return the elements of a tree, without an enclosing element."""
    pieces: list[str] = []
    for name, value in content.items():
        _append_element(name, value, pieces)
    return "".join(pieces)


def render_document(name: str, content: Value, *, namespace: str | None = NAMESPACE) -> bytes:
    """Return an XML document with the root element ``name``."""
    pieces: list[str] = []
    _append_element(name, "" if content is None else content, pieces)
    if namespace:
        pieces[0] = pieces[0].replace(">", f' xmlns="{namespace}">', 1)
    return f"{_DECLARATION}{''.join(pieces)}".encode("utf-8", "backslashreplace")


def _append_element(name: str, value: Value, pieces: list[str]) -> None:
    if value is None:
        return
    if name == IN_SEQUENCE and isinstance(value, RawXml):
        pieces.append(value)
    elif isinstance(value, (str, int, datetime)):
        pieces.append(f"<{name}>{_format_scalar(value)}</{name}>")
    elif isinstance(value, Mapping):
        pieces.append(f"<{name}>")
        for child, content in value.items():
            _append_element(child, content, pieces)
        pieces.append(f"</{name}>")
    else:
        for each in value:
            _append_element(name, each, pieces)


def _format_scalar(value: str | int | datetime) -> str:
    if isinstance(value, RawXml):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, datetime):
        return format_time(value)
    return escape(value if isinstance(value, str) else str(value))


def escape(text: str) -> str:
    """Return text as XML. Characters that XML 1.0 forbids are replaced, except in a ``ListedKey``."""
    if _NEEDS_ESCAPE.search(text) is None:
        return text
    if isinstance(text, ListedKey):
        return _NEEDS_ESCAPE.sub(lambda found: _ESCAPES.get(found[0]) or f"&#x{ord(found[0]):x};", text)
    return _NEEDS_ESCAPE.sub(lambda found: _ESCAPES.get(found[0], "\ufffd"), text)


def needs_escape(text: str) -> bool:
    return _NEEDS_ESCAPE.search(text) is not None


def format_time(when: datetime) -> str:
    """Format a time as ISO 8601 in UTC with milliseconds, as S3 does."""
    return when.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"


def format_time_ms(ms: int) -> str:
    """Like ``format_time``, for milliseconds since the Unix epoch, and several times faster."""
    rest = ms % _DAY_MS
    return (
        f"{_format_day(ms // _DAY_MS)}{_MINUTES[rest // 60_000]}{_SECONDS[rest // 1000 % 60]}"
        f"{_MILLISECONDS[rest % 1000]}"
    )


@lru_cache(4096)
def _format_day(days: int) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(days * _DAY_MS // 1000))


def time_from_ms(ms: int) -> datetime:
    return datetime.fromtimestamp(ms / 1000, UTC)


class Element:
    """An element of an XML request body. Names exclude the namespace."""

    def __init__(self, element: ElementTree.Element) -> None:
        self._element = element

    @property
    def name(self) -> str:
        return self._element.tag.rpartition("}")[2]

    @property
    def children(self) -> list[Element]:
        return list(map(Element, self._element))

    def find_all(self, name: str) -> list[Element]:
        return [child for child in self.children if child.name == name]

    def find(self, name: str) -> Element | None:
        return next(iter(self.find_all(name)), None)

    def child_text(self, name: str) -> str | None:
        """Return the text of the child ``name`` with its whitespace, or None if there is no such child."""
        child = self.find(name)
        return None if child is None else child.content

    def stripped_text(self, name: str) -> str | None:
        """Return ``child_text(name)`` without surrounding whitespace, for numbers, dates and S3 constants."""
        text = self.child_text(name)
        return None if text is None else text.strip()

    def required_text(self, name: str) -> str:
        """Return the text of the child ``name``, or raise MalformedXML if there is no such child."""
        if (text := self.child_text(name)) is None:
            raise S3Error("MalformedXML", f"{self.name} requires the element {name}")
        return text

    @property
    def content(self) -> str:
        return self._element.text or ""


def parse(body: bytes, root: str, schema: Schema) -> Element:
    """Parse a request body and return its element ``root``. Elements not in ``schema`` are logged and removed."""
    try:
        tree = parse_xml(body, _ELEMENTS_MAX)
    except InvalidXml:
        raise S3Error("MalformedXML") from None
    found = Element(tree)
    if found.name != root:
        raise S3Error("MalformedXML", f"The root element must be {root}, not {found.name}")
    _validate_and_prune_children(tree, schema)
    return found


def _validate_and_prune_children(parent: ElementTree.Element, schema: Schema) -> None:
    if not len(parent):
        return
    where = Element(parent).name
    if not schema:  # the text would end at the child, and a truncated key names another object
        raise S3Error("MalformedXML", f"{where} must contain only text")
    # Case is ignored, so that <VersionID> does not turn the deletion of a version into that of the object.
    spellings = {name.removesuffix("*").lower(): name for name in schema}
    retained, seen = list[ElementTree.Element](), set[str]()
    for child in parent:
        name = Element(child).name
        if (spelling := spellings.get(name.lower(), spellings.get(""))) is None:  # "" stands for CLOSED
            log_ignored("XML element", name, where)
            continue
        if (content := schema[spelling]) is UNSUPPORTED:
            raise not_implemented_error(f"the element {name} in {where}")
        if spelling in seen and not spelling.endswith("*"):
            raise S3Error("MalformedXML", f"{where} contains more than one {name} element")
        seen.add(spelling)
        child.tag = spelling.removesuffix("*")
        _validate_and_prune_children(child, content)
        retained.append(child)
    parent[:] = retained
