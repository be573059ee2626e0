"""Parses request XML and builds response XML."""

import re
from collections.abc import Iterable, Iterator
from typing import Final
from xml.etree.ElementTree import Element

from raftfs.common.xml_parsing import InvalidXml, XmlTooLarge, parse_xml
from raftfs.interfaces.webdav.errors import DavError

XML_ELEMENTS_MAX: Final = 2000  # elements and attributes in a WebDAV request

DAV: Final = "{DAV:}"
LANG: Final = "{http://www.w3.org/XML/1998/namespace}lang"
_NEEDS_ESCAPING: Final = re.compile('[&<>"\r]|[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]')
_ESCAPES: Final = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#13;"}


def parse(document: bytes | str) -> Element:
    """Parse a document and return its root element. Raises DavError."""
    try:
        return parse_xml(document, XML_ELEMENTS_MAX)
    except InvalidXml as error:
        raise DavError(413 if isinstance(error, XmlTooLarge) else 400, str(error)) from None


def escape(text: str) -> str:
    """Escape text for use in elements and attributes. Characters that XML does not allow are replaced with U+FFFD."""
    return _NEEDS_ESCAPING.sub(lambda found: _ESCAPES.get(found[0], "\ufffd"), text)


def escape_newlines_and_tabs(content: str) -> str:
    return content.replace("\n", "&#10;").replace("\t", "&#9;")


def render_element(name: str, content: str = "") -> str:
    """Return the element ``name`` (``{namespace}local``) with XML ``content``. The DAV: namespace has the prefix D."""
    namespace, _, local = name[1:].rpartition("}")
    tag, declared = (f"D:{local}", "") if namespace == "DAV:" else (local, f' xmlns="{escape(namespace)}"')
    return f"<{tag}{declared}>{content}</{tag}>" if content else f"<{tag}{declared}/>"


def dav_element(local: str, content: str = "") -> str:
    """Return an element in the DAV: namespace."""
    return f"<D:{local}>{content}</D:{local}>" if content else f"<D:{local}/>"


def document(root: str, content: str) -> bytes:
    """Return a complete document whose root element is in the DAV: namespace."""
    return f"{document_start(root)}{content}{document_end(root)}".encode()


def document_start(root: str) -> str:
    return f'<?xml version="1.0" encoding="utf-8"?>\n<D:{root} xmlns:D="DAV:">'


def document_end(root: str) -> str:
    return f"</D:{root}>\n"


def serialize(found: Element) -> str:
    """Return an element as XML that declares all its namespaces, so that it can be embedded in any document."""
    return "".join(_iter_element_xml(found))


def serialize_content(found: Element) -> str:
    return "".join(_iter_content_xml(found))


def escape_if_malformed(content: str) -> str:
    """Validate stored XML content, which another client may have changed, and escape it if it is not well-formed."""
    try:
        return serialize_content(parse(f"<a>{content}</a>"))
    except DavError:
        return escape(content)


def _iter_content_xml(found: Element) -> Iterator[str]:
    yield escape(found.text or "")
    for child in found:
        yield from _iter_element_xml(child)
        yield escape(child.tail or "")


def _iter_element_xml(found: Element) -> Iterator[str]:
    namespace, _, local = found.tag[1:].rpartition("}") if found.tag.startswith("{") else ("", "", found.tag)
    yield f'<{local} xmlns="{escape(namespace)}"{"".join(_iter_attributes_xml(found.items()))}>'
    yield from _iter_content_xml(found)
    yield f"</{local}>"


def _iter_attributes_xml(found: Iterable[tuple[str, str]]) -> Iterator[str]:
    for number, (name, text) in enumerate(found):
        value = escape_newlines_and_tabs(escape(text))  # parsers turn line breaks in attributes into spaces
        if name == LANG:
            yield f' xml:lang="{value}"'
        elif name.startswith("{"):
            namespace, _, local = name[1:].rpartition("}")
            yield f' xmlns:a{number}="{escape(namespace)}" a{number}:{local}="{value}"'
        else:
            yield f' {name}="{value}"'
