"""WebDAV properties: *live* ones that raftfs computes, and *dead* ones that clients set (the terms of RFC 4918).

Dead properties are stored as metadata under the key ``{namespace}local``, so every protocol can see them. Plain text is
stored as is. Values with child elements or a language are stored as XML, which starts with ``<``. Changing a property
does not change the ETag: davfs2 sets a property between two PUTs, and sends the first one's ETag with the second.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from email.utils import formatdate
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from raftfs.client.http.encoding import quote_path
from raftfs.interfaces.webdav import xml
from raftfs.interfaces.webdav.conditions import etag
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import ActiveDavLocks, DavLock
from raftfs.interfaces.webdav.space import SpaceUsage
from raftfs.interfaces.webdav.xml import DAV, dav_element, escape
from raftfs.models import Entry

PROPERTIES_MAX: Final = 256  # per request; each is looked up for every file of a directory

DEFAULT_CONTENT_TYPE: Final = "application/octet-stream"
_XML_NAME_START_CHARS: Final = (
    "A-Z_a-z\xc0-\xd6\xd8-\xf6\xf8-\u02ff\u0370-\u037d\u037f-\u1fff\u200c\u200d\u2070-\u218f\u2c00-\u2fef\u3001-\ud7ff"
    "\uf900-\ufdcf\ufdf0-\ufffd\U00010000-\U000effff"
)
_DEAD_PROPERTY_NAME: Final = re.compile(
    rf"\{{[^{{}}]*\}}[{_XML_NAME_START_CHARS}][{_XML_NAME_START_CHARS}0-9.\xb7\u0300-\u036f\u203f\u2040-]*"
)


class Resource(NamedTuple):
    """A file or directory in a PROPFIND. ``space`` is None for files, and if no quota property was requested."""

    entry: Entry
    locks: ActiveDavLocks
    space: SpaceUsage | None = None


def _file_only_property_getter(show: Callable[[Entry], str]) -> Callable[[Resource], str | None]:
    return lambda subject: show(subject.entry) if subject.entry.type == "file" else None


def _quota_property_getter(show: Callable[[SpaceUsage], int | None]) -> Callable[[Resource], str | None]:
    def text(resource: Resource) -> str | None:
        found = None if resource.space is None else show(resource.space)
        return None if found is None else str(found)

    return text


def _creation_date(resource: Resource) -> str | None:
    created_ms = resource.entry.created_ms  # 0 for the root directory, which has no times
    return datetime.fromtimestamp(created_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if created_ms else None


def _last_modified_date(resource: Resource) -> str | None:
    modified_ms = resource.entry.last_modified_ms
    return formatdate(modified_ms // 1000, usegmt=True) if modified_ms else None


_SUPPORTED_LOCKS: Final = "".join(
    dav_element(
        "lockentry", dav_element("lockscope", dav_element(scope)) + dav_element("locktype", dav_element("write"))
    )
    for scope in ("exclusive", "shared")
)
_LIVE_PROPERTIES: Final[Mapping[str, Callable[[Resource], str | None]]] = {
    DAV + "creationdate": _creation_date,
    DAV + "getcontentlength": _file_only_property_getter(lambda entry: str(entry.size)),
    DAV + "getcontenttype": _file_only_property_getter(
        lambda entry: escape(entry.content_type or DEFAULT_CONTENT_TYPE)
    ),
    DAV + "getetag": _file_only_property_getter(lambda entry: escape(etag(entry))),
    DAV + "getlastmodified": _last_modified_date,
    DAV + "resourcetype": lambda subject: dav_element("collection") if subject.entry.type == "directory" else "",
    DAV + "supportedlock": lambda _: _SUPPORTED_LOCKS,
    DAV + "lockdiscovery": lambda subject: "".join(
        map(activelock_xml, subject.locks.locks_covering(subject.entry.path))
    ),
    DAV + "quota-available-bytes": _quota_property_getter(lambda space: space.free),
    DAV + "quota-used-bytes": _quota_property_getter(lambda space: space.used),
}
"""Name → a function that returns the property's value as XML, or None if the entry does not have the property."""

QUOTA_PROPERTIES: Final = frozenset({DAV + "quota-available-bytes", DAV + "quota-used-bytes"})
"""These are returned only if a request names them (RFC 4331)."""
_ALLPROP_NAMES: Final = [name for name in _LIVE_PROPERTIES if name not in QUOTA_PROPERTIES]


def activelock_xml(lock: DavLock) -> str:
    ttl_s = max(0, round(lock.expires_ms / 1000 - datetime.now(UTC).timestamp()))
    return dav_element(
        "activelock",
        "".join(
            (
                dav_element("locktype", dav_element("write")),
                dav_element("lockscope", dav_element("exclusive" if lock.exclusive else "shared")),
                dav_element("depth", "infinity" if lock.deep else "0"),
                dav_element("owner", xml.escape_if_malformed(lock.owner)),
                dav_element("timeout", f"Second-{ttl_s}"),
                dav_element("locktoken", dav_element("href", lock.token)),
                dav_element("lockroot", dav_element("href", quote_path(lock.root))),
            )
        ),
    )


class PropfindQuery:
    """The parsed body of a PROPFIND. ``names`` lists the requested properties; None means all, plus ``included``. The
    constructor raises DavError."""

    def __init__(self, document: Element | None) -> None:
        self.names: list[str] | None = None
        self.needs_values, self.included = True, list[str]()
        if document is None:
            return
        if document.tag != DAV + "propfind":
            raise DavError(400, "the request body must be a propfind element")
        kinds = {child.tag: child for child in document}
        chosen = kinds.keys() & {DAV + "prop", DAV + "allprop", DAV + "propname"}
        if len(chosen) != 1:
            raise DavError(400, "a propfind element must contain one of prop, allprop and propname")
        if DAV + "prop" in kinds:
            self.names = [property_name(each) for each in kinds[DAV + "prop"]]
        self.needs_values = DAV + "propname" not in kinds
        if DAV + "allprop" in kinds and (more := kinds.get(DAV + "include")) is not None:
            self.included = [property_name(each) for each in more]
        _check_property_count(len(self.names or self.included))

    @property
    def needs_lock_properties(self) -> bool:
        return self.needs_values and (self.names is None or DAV + "lockdiscovery" in self.names)

    @property
    def needs_quota_properties(self) -> bool:
        return not QUOTA_PROPERTIES.isdisjoint(self.names or self.included)

    def render_response(self, resource: Resource) -> str:
        found, missing = list[str](), list[str]()
        names = self.names
        if names is None:
            present = [name for name in _ALLPROP_NAMES if _LIVE_PROPERTIES[name](resource) is not None]
            names = list(dict.fromkeys([*present, *dead_property_names(resource.entry), *self.included]))
        for name in names:
            shown = _render_property(resource, name)
            if shown is None:
                missing.append(xml.render_element(name))
            else:
                found.append(shown if self.needs_values else xml.render_element(name))
        return response_xml(resource.entry, {200: found, 404: missing})


def response_xml(entry: Entry, results: Mapping[int, Sequence[str]]) -> str:
    """Return the ``response`` element for an entry. ``results`` maps each status to its properties, as XML."""
    shown = {status: found for status, found in results.items() if found} or {200: ()}
    stats = "".join(
        dav_element(
            "propstat",
            dav_element("prop", "".join(found)) + dav_element("status", f"HTTP/1.1 {status} {_REASON_PHRASES[status]}"),
        )
        for status, found in shown.items()
    )
    return dav_element("response", dav_element("href", href(entry)) + stats)


_REASON_PHRASES: Final = {
    200: "OK",
    403: "Forbidden",
    404: "Not Found",
    424: "Failed Dependency",
    507: "Insufficient Storage",
}


def href(entry: Entry) -> str:
    """Return the URL path of an entry, with a trailing slash for a directory."""
    path = quote_path(entry.path)
    return path if entry.type == "file" or path == "/" else path + "/"


def property_name(found: Element) -> str:
    """Return an element's name as ``{namespace}local``."""
    return found.tag if found.tag.startswith("{") else "{}" + found.tag


def dead_property_names(entry: Entry) -> Iterator[str]:
    return filter(is_dead_property_name, entry.metadata)


def _render_property(resource: Resource, name: str) -> str | None:
    if name in _LIVE_PROPERTIES:
        value = _LIVE_PROPERTIES[name](resource)
        return None if value is None else xml.render_element(name, value)
    stored = resource.entry.metadata.get(name)
    if stored is None or not is_dead_property_name(name):
        return None
    if stored.startswith("<"):
        try:
            if property_name(found := xml.parse(stored)) == name:
                return xml.serialize(found)
        except DavError:
            pass  # other protocols can store any text there
    return xml.render_element(name, escape(stored))


class PropertyUpdate(NamedTuple):
    """A PROPPATCH instruction that sets a property, or removes it if ``value`` is None."""

    name: str
    value: str | None


def parse_proppatch(document: Element | None) -> list[PropertyUpdate]:
    """Return the updates in document order. Raises DavError."""
    if document is None or document.tag != DAV + "propertyupdate":
        raise DavError(400, "the request body must be a propertyupdate element")
    found = []
    for step in document:
        if step.tag not in (DAV + "set", DAV + "remove"):
            continue  # unknown elements must be ignored (RFC 4918, 17)
        for group in step:
            for each in group if group.tag == DAV + "prop" else ():
                language = next((lang for one in (each, group, step, document) if (lang := one.get(xml.LANG))), None)
                found.append(
                    PropertyUpdate(
                        property_name(each), _encode_dead_property(each, language) if step.tag == DAV + "set" else None
                    )
                )
    _check_property_count(len(found))
    return found


def _check_property_count(count: int) -> None:
    if count > PROPERTIES_MAX:
        raise DavError(413, f"the request names {count} properties; the limit is {PROPERTIES_MAX}")


def _encode_dead_property(element: Element, language: str | None) -> str:
    text = element.text or ""
    if not len(element) and language is None and not text.startswith("<"):
        return text
    if language is not None:
        element.set(xml.LANG, language)
    return xml.serialize(element)


def is_dead_property_name(name: str) -> bool:
    return name not in _LIVE_PROPERTIES and _DEAD_PROPERTY_NAME.fullmatch(name) is not None
