"""WebDAV properties: *live* ones that raftfs computes, and *dead* ones that clients set (the terms of RFC 4918).

Dead properties are stored as metadata under the key ``{namespace}local``, so every protocol can see them. Plain text is
stored as is. Values with child elements or a language are stored as XML, which starts with ``<``. Changing a property
does not change the ETag: davfs2 sets a property between two PUTs, and sends the first one's ETag with the second.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from email.utils import formatdate
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from raftfs.client.http.encoding import quoted
from raftfs.limits import PROPERTIES_MAX
from raftfs.models import Entry
from raftfs.webdav import xml
from raftfs.webdav.conditions import etag
from raftfs.webdav.errors import DavError
from raftfs.webdav.locks import Lock, Locks
from raftfs.webdav.space import Room
from raftfs.webdav.xml import DAV, dav, escape

TYPE_DEFAULT: Final = "application/octet-stream"
_LETTERS: Final = (
    "A-Z_a-z\xc0-\xd6\xd8-\xf6\xf8-\u02ff\u0370-\u037d\u037f-\u1fff\u200c\u200d\u2070-\u218f\u2c00-\u2fef\u3001-\ud7ff"
    "\uf900-\ufdcf\ufdf0-\ufffd\U00010000-\U000effff"
)
_ADDED: Final = re.compile(rf"\{{[^{{}}]*\}}[{_LETTERS}][{_LETTERS}0-9.\xb7\u0300-\u036f\u203f\u2040-]*")


class Subject(NamedTuple):
    """A file or directory whose properties are requested. ``space`` is None for files, and if no property needs it."""

    entry: Entry
    locks: Locks
    room: Room | None = None


def _of_file(show: Callable[[Entry], str]) -> Callable[[Subject], str | None]:
    return lambda subject: show(subject.entry) if subject.entry.type == "file" else None


def _of_room(show: Callable[[Room], int | None]) -> Callable[[Subject], str | None]:
    def text(subject: Subject) -> str | None:
        found = None if subject.room is None else show(subject.room)
        return None if found is None else str(found)

    return text


def _created(subject: Subject) -> str | None:
    created_ms = subject.entry.created_ms  # 0 for the root directory, which has no times
    return datetime.fromtimestamp(created_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if created_ms else None


def _modified(subject: Subject) -> str | None:
    modified_ms = subject.entry.modified_ms
    return formatdate(modified_ms // 1000, usegmt=True) if modified_ms else None


_SCOPES: Final = "".join(
    dav("lockentry", dav("lockscope", dav(scope)) + dav("locktype", dav("write"))) for scope in ("exclusive", "shared")
)
_KNOWN: Final[Mapping[str, Callable[[Subject], str | None]]] = {
    DAV + "creationdate": _created,
    DAV + "getcontentlength": _of_file(lambda entry: str(entry.size)),
    DAV + "getcontenttype": _of_file(lambda entry: escape(entry.content_type or TYPE_DEFAULT)),
    DAV + "getetag": _of_file(lambda entry: escape(etag(entry))),
    DAV + "getlastmodified": _modified,
    DAV + "resourcetype": lambda subject: dav("collection") if subject.entry.type == "directory" else "",
    DAV + "supportedlock": lambda _: _SCOPES,
    DAV + "lockdiscovery": lambda subject: "".join(map(active, subject.locks.covering(subject.entry.path))),
    DAV + "quota-available-bytes": _of_room(lambda room: room.free),
    DAV + "quota-used-bytes": _of_room(lambda room: room.used),
}
"""Name → a function that returns the property's value as XML, or None if the entry does not have the property."""

QUOTAS: Final = frozenset({DAV + "quota-available-bytes", DAV + "quota-used-bytes"})
"""These are returned only if a request names them (RFC 4331)."""
_USUAL: Final = [name for name in _KNOWN if name not in QUOTAS]


def active(lock: Lock) -> str:
    lasts_s = max(0, round(lock.expires_ms / 1000 - datetime.now(UTC).timestamp()))
    return dav("activelock", "".join((
        dav("locktype", dav("write")), dav("lockscope", dav("exclusive" if lock.exclusive else "shared")),
        dav("depth", "infinity" if lock.deep else "0"), dav("owner", xml.safe(lock.owner)),
        dav("timeout", f"Second-{lasts_s}"), dav("locktoken", dav("href", lock.token)),
        dav("lockroot", dav("href", quoted(lock.root))),
    )))  # fmt: skip


class Wanted:
    """The parsed body of a PROPFIND. ``names`` lists the requested properties; None means all, plus ``included``. The
    constructor raises DavError."""

    def __init__(self, document: Element | None) -> None:
        self.names: list[str] | None = None
        self.values, self.more = True, list[str]()
        if document is None:
            return
        if document.tag != DAV + "propfind":
            raise DavError(400, "the request body must be a propfind element")
        kinds = {child.tag: child for child in document}
        chosen = kinds.keys() & {DAV + "prop", DAV + "allprop", DAV + "propname"}
        if len(chosen) != 1:
            raise DavError(400, "a propfind element must contain one of prop, allprop and propname")
        if DAV + "prop" in kinds:
            self.names = [named(each) for each in kinds[DAV + "prop"]]
        self.values = DAV + "propname" not in kinds
        if DAV + "allprop" in kinds and (more := kinds.get(DAV + "include")) is not None:
            self.more = [named(each) for each in more]
        _check_number(len(self.names or self.more))

    @property
    def locks(self) -> bool:
        return self.values and (self.names is None or DAV + "lockdiscovery" in self.names)

    @property
    def room(self) -> bool:
        return not QUOTAS.isdisjoint(self.names or self.more)

    def answer(self, subject: Subject) -> str:
        """Return the ``response`` element for one file or directory."""
        found, missing = list[str](), list[str]()
        names = self.names
        if names is None:
            present = [name for name in _USUAL if _KNOWN[name](subject) is not None]
            names = list(dict.fromkeys([*present, *added(subject.entry), *self.more]))
        for name in names:
            shown = _show_property(subject, name)
            if shown is None:
                missing.append(xml.element(name))
            else:
                found.append(shown if self.values else xml.element(name))
        return response(subject.entry, {200: found, 404: missing})


def response(entry: Entry, results: Mapping[int, Sequence[str]]) -> str:
    """Return the ``response`` element for an entry. ``results`` maps each status to its properties, as XML."""
    shown = {status: found for status, found in results.items() if found} or {200: ()}
    stats = "".join(
        dav("propstat", dav("prop", "".join(found)) + dav("status", f"HTTP/1.1 {status} {_REASONS[status]}"))
        for status, found in shown.items()
    )
    return dav("response", dav("href", href(entry)) + stats)


_REASONS: Final = {
    200: "OK", 403: "Forbidden", 404: "Not Found", 424: "Failed Dependency", 507: "Insufficient Storage",
}  # fmt: skip


def href(entry: Entry) -> str:
    """Return the URL path of an entry, with a trailing slash for a directory."""
    path = quoted(entry.path)
    return path if entry.type == "file" or path == "/" else path + "/"


def named(found: Element) -> str:
    """Return an element's name as ``{namespace}local``."""
    return found.tag if found.tag.startswith("{") else "{}" + found.tag


def added(entry: Entry) -> Iterator[str]:
    return filter(can_change, entry.metadata)


def _show_property(subject: Subject, name: str) -> str | None:
    """Return a property as an XML element, or None if the entry does not have it."""
    if name in _KNOWN:
        value = _KNOWN[name](subject)
        return None if value is None else xml.element(name, value)
    kept = subject.entry.metadata.get(name)
    if kept is None or not can_change(name):
        return None
    if kept.startswith("<"):
        try:
            if named(found := xml.parse(kept)) == name:
                return xml.copied(found)
        except DavError:
            pass  # other protocols can store any text there
    return xml.element(name, escape(kept))


class Change(NamedTuple):
    """A PROPPATCH instruction that sets a property, or removes it if ``value`` is None."""

    name: str
    value: str | None


def changes(document: Element | None) -> list[Change]:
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
                found.append(Change(named(each), _stored_text(each, language) if step.tag == DAV + "set" else None))
    _check_number(len(found))
    return found


def _check_number(count: int) -> None:
    if count > PROPERTIES_MAX:
        raise DavError(413, f"the request names {count} properties; the limit is {PROPERTIES_MAX}")


def _stored_text(asked: Element, language: str | None) -> str:
    text = asked.text or ""
    if not len(asked) and language is None and not text.startswith("<"):
        return text
    if language is not None:
        asked.set(xml.LANG, language)
    return xml.copied(asked)


def can_change(name: str) -> bool:
    """Return True if clients can set a property with this name."""
    return name not in _KNOWN and _ADDED.fullmatch(name) is not None
