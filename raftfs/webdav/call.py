"""The request context that every WebDAV method handler receives."""

from __future__ import annotations

import asyncio
import re
from typing import Final
from xml.etree.ElementTree import Element

from raftfs import http, paths
from raftfs.client.gateway_client import DoorClient
from raftfs.http.request import decode_path
from raftfs.models import Entry
from raftfs.webdav import conditions, view, xml
from raftfs.webdav.conditions import IfHeader
from raftfs.webdav.errors import DavError
from raftfs.webdav.locks import LockKeeper, Locks
from raftfs.webdav.space import Space

_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://([^/?#]*)")
_XML_BYTES_MAX: Final = 1024 * 1024


class Call:
    """A parsed WebDAV request with its store client and lock manager. The constructor raises DavError and
    InvalidPath."""

    def __init__(self, asked: http.Request, store: DoorClient, keeper: LockKeeper, caller: str, space: Space) -> None:
        self.method, self.headers, self.body = asked.method, asked.headers, asked.body
        self.takes_sockets = asked.peer.takes_sockets
        self.store, self.keeper, self.caller, self.space = store, keeper, caller, space
        self.path, self.is_folder = path_of(asked.target)
        self.if_header = IfHeader(self.header("If"))

    def header(self, name: str) -> str:
        return self.headers.get(name, "")

    def depth(self, *allowed: str) -> str:
        """Return the Depth header, which must be in ``allowed`` and defaults to its first item. Raises DavError."""
        found = self.header("Depth").strip().lower() or allowed[0]
        if found not in allowed:
            raise DavError(400, f"the Depth header must be {' or '.join(allowed)} for this request, not {found!r}")
        return found

    @property
    def destination(self) -> str:
        """The store path in the Destination header. Raises DavError and InvalidPath."""
        text = self.header("Destination").strip()
        if not text:
            raise DavError(400, "the Destination header is missing")
        url = _URL.match(text)
        if url is not None and _host(url[1]) != _host(self.header("Host")):
            raise DavError(
                502,
                f"cannot copy or move to another server ({url[1]}); download the files and upload them there instead",
            )
        return path_of(text)[0]

    async def document(self) -> Element | None:
        """Return the root element of the body, or None if the body is empty. Raises DavError and TooLarge."""
        body = await self.body.read_all(_XML_BYTES_MAX)
        return xml.parse(body) if body.strip() else None

    async def require_entry(self) -> Entry:
        """Return the entry at the request's path, for read-only methods. Raises DavError (404) if there is none."""
        return self.require(await view.find(self.store, self.path))

    def require(self, entry: Entry | None) -> Entry:
        if entry is None:
            raise DavError(404, f"{self.path} does not exist")
        return entry

    async def find_locks(self) -> Locks:
        return Locks(await self.keeper.list_locks(), self.caller, self.if_header.tokens)

    async def find_with_locks(self) -> tuple[Entry | None, Locks]:
        """Return the entry at the request's path (or None) and the current locks, for methods that write."""
        return await asyncio.gather(view.find(self.store, self.path), self.find_locks())

    async def check(self, entry: Entry | None, locks: Locks | None = None) -> None:
        """Raise DavError if a precondition fails for ``entry``, the request's target. Reads pass no ``locks``."""
        conditions.check(self.headers, entry, reading=locks is None)
        if not self.if_header.lists:
            return

        async def look(url: str | None) -> tuple[str, Entry | None]:
            path = self.path if url is None else path_of(url)[0]
            known = path == self.path or not self.if_header.is_about_etags
            return path, entry if known else await view.find(self.store, path)

        if not await self.if_header.holds(locks or await self.find_locks(), look):
            raise DavError(412, "the precondition in the If header failed")

    @property
    def wants_version(self) -> bool:
        """True if the request may change only the file version that its client has seen."""
        return conditions.wants_version(self.headers) or self.if_header.is_about_etags


def path_of(url: str) -> tuple[str, bool]:
    """Return the store path of a URL or URL path, and whether it ends with a slash. Raises InvalidPath."""
    place = _URL.match(url)
    raw = (url if place is None else url[place.end() :]).partition("?")[0] or paths.ROOT
    decoded = decode_path(raw)
    return paths.normalize(decoded), decoded.endswith("/")


def _host(text: str) -> str:
    """Return the host name in lower case, without the port, which some proxies do not forward."""
    name = text.rpartition("@")[2].lower()
    return name.partition("]")[0] if name.startswith("[") else name.partition(":")[0]
