"""Parses the XML in requests to the S3 and WebDAV gateways."""

from typing import Any, Final
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

XML_LEVELS_MAX: Final = 100


class InvalidXml(Exception):
    """The document is malformed or not allowed. The message can be shown to the client."""


class XmlTooLarge(InvalidXml):
    """The document has too many elements and attributes."""


class _LimitedTreeBuilder(ElementTree.TreeBuilder):
    """Rejects documents that are too deep or too large, and document types, whose entities can expand to any size."""

    def __init__(self, elements_max: int) -> None:
        super().__init__()
        self._elements_max = elements_max
        self._depth = 0
        self._count = 0

    def doctype(self, *_: object) -> None:
        raise InvalidXml("document type declarations are not allowed in a request")

    def start(self, tag: Any, attributes: dict[Any, Any]) -> Element:
        self._depth += 1
        self._count += 1 + len(attributes)
        if self._depth > XML_LEVELS_MAX:
            raise InvalidXml(f"the XML in the request is nested too deeply; the limit is {XML_LEVELS_MAX} levels")
        if self._count > self._elements_max:
            raise XmlTooLarge(
                f"the XML in the request has too many elements and attributes; the limit is {self._elements_max}"
            )
        return super().start(tag, attributes)

    def end(self, tag: str) -> Element:
        self._depth -= 1
        return super().end(tag)


def parse_xml(document: bytes | str, elements_max: int) -> Element:
    """Return the root element. ``elements_max`` also counts attributes. Raises InvalidXml."""
    try:
        return ElementTree.fromstring(document, ElementTree.XMLParser(target=_LimitedTreeBuilder(elements_max)))
    except (ElementTree.ParseError, ValueError, LookupError) as error:  # the last two: an unsupported encoding
        raise InvalidXml(f"the request body is not valid XML: {error}") from None
