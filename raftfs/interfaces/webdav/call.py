"""The request context that every WebDAV method handler receives."""

import asyncio
import re
from typing import Final
from xml.etree.ElementTree import Element

from raftfs.client.gateway_client import GatewayClient
from raftfs.common import http, paths
from raftfs.common.http.request import decode_path
from raftfs.interfaces.webdav import conditions, view, xml
from raftfs.interfaces.webdav.conditions import IfHeader
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import ActiveDavLocks, DavLockManager
from raftfs.interfaces.webdav.space import SpaceMeter
from raftfs.models import Entry

_URL_AUTHORITY: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://([^/?#]*)")
_XML_BYTES_MAX: Final = 1024 * 1024


class DavRequest:
    """A parsed WebDAV request with its store client and lock manager. The constructor raises DavError and
    InvalidPath."""

    def __init__(
        self, request: http.Request, store: GatewayClient, locker: DavLockManager, caller: str, space: SpaceMeter
    ) -> None:
        self.method, self.headers, self.body = request.method, request.headers, request.body
        self.takes_sockets = request.peer.supports_zero_copy
        self.store, self.locker, self.caller, self.space = store, locker, caller, space
        self.path, self.has_trailing_slash = parse_url_path(request.target)
        self.if_header = IfHeader(" ".join(self.headers.getall("If", ())))
        self.other_checked_entries: dict[str, Entry | None] = {}
        """The entries at other paths whose ETags the last ``check_preconditions`` compared with the If header."""

    def header(self, name: str) -> str:
        return self.headers.get(name, "")

    def depth(self, *allowed: str) -> str:
        """Return the Depth header, which must be in ``allowed`` and defaults to its first item. Raises DavError."""
        found = self.header("Depth").strip().lower() or allowed[0]
        if found not in allowed:
            raise DavError(400, f"the Depth header must be {' or '.join(allowed)} for this request, not {found!r}")
        return found

    @property
    def overwrites(self) -> bool:
        """The value of the Overwrite header. Raises DavError."""
        found = self.header("Overwrite").strip().upper() or "T"
        if found not in ("T", "F"):
            raise DavError(400, f"the Overwrite header must be T or F, not {self.header('Overwrite')!r}")
        return found == "T"

    @property
    def destination(self) -> tuple[str, bool]:
        """The store path in the Destination header, and whether it ends with a slash. Raises DavError, InvalidPath."""
        text = self.header("Destination").strip()
        if not text:
            raise DavError(400, "the Destination header is missing")
        url = _URL_AUTHORITY.match(text)
        if url is not None and _host_name(url[1]) != _host_name(self.header("Host")):
            raise DavError(
                502,
                f"cannot copy or move to another server ({url[1]}); download the files and upload them there instead",
            )
        return parse_url_path(text)

    async def read_xml_body(self) -> Element | None:
        """Return the root element of the body, or None if the body is empty. Raises DavError and TooLarge."""
        body = await self.body.read_all(_XML_BYTES_MAX)
        return xml.parse(body) if body.strip() else None

    async def fetch_entry_or_404(self) -> Entry:
        """Return the entry at the request's path, for read-only methods."""
        return self.entry_or_404(await view.stat_or_none(self.store, self.path))

    def entry_or_404(self, entry: Entry | None) -> Entry:
        if entry is None:
            raise DavError(404, f"{self.path} does not exist")
        return entry

    async def fetch_active_locks(self) -> ActiveDavLocks:
        return ActiveDavLocks(await self.locker.list_locks(), self.caller, self.if_header.lock_tokens)

    async def fetch_entry_and_locks(self) -> tuple[Entry | None, ActiveDavLocks]:
        """Return the entry at the request's path (or None) and the current locks, for methods that write."""
        return await asyncio.gather(view.stat_or_none(self.store, self.path), self.fetch_active_locks())

    async def check_preconditions(self, entry: Entry | None, locks: ActiveDavLocks | None = None) -> None:
        """Raise DavError if a precondition fails for ``entry``, the request's target. Reads pass no ``locks``."""
        conditions.check_preconditions(self.headers, entry, reading=locks is None)
        if not self.if_header.lists:
            return
        others = self.other_checked_entries = {}

        async def resolve(url: str | None) -> tuple[str, Entry | None]:
            path = self.path if url is None else parse_url_path(url)[0]
            if path == self.path or not self.if_header.has_etag_condition:
                return path, entry
            if path not in others:
                others[path] = await view.stat_or_none(self.store, path)
            return path, others[path]

        if not await self.if_header.is_satisfied(locks or await self.fetch_active_locks(), resolve):
            raise DavError(412, "the precondition in the If header failed")

    @property
    def has_version_precondition(self) -> bool:
        """True if the request has a precondition that ties it to the file version that its client has seen."""
        return conditions.has_version_condition(self.headers) or self.if_header.has_etag_condition


def parse_url_path(url: str) -> tuple[str, bool]:
    """Return the store path of a URL or URL path, and whether it ends with a slash. Raises InvalidPath."""
    origin = _URL_AUTHORITY.match(url)
    raw = (url if origin is None else url[origin.end() :]).partition("?")[0] or paths.ROOT
    decoded = decode_path(raw)
    return paths.normalize(decoded), decoded.endswith("/")


def _host_name(text: str) -> str:
    """Return the host name in lower case, without the port, which some proxies do not forward."""
    name = text.rpartition("@")[2].lower()
    return name.partition("]")[0] if name.startswith("[") else name.partition(":")[0]
