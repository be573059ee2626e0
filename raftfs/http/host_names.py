"""Host names of a server without TLS and authentication, by which it recognises requests of foreign web pages.

The owner of a web page can let its host name point to this machine. A browser then takes the page for one of this
server, and lets it read and write. Only the name in the header ``Host`` tells its requests from those of clients. Other
servers accept every name: such a page has no token, and with TLS the certificate does not match its name.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable
from contextlib import suppress
from functools import cache, lru_cache
from urllib.parse import urlsplit

from raftfs.errors import Forbidden
from raftfs.http.request import Request
from raftfs.http.routes import Need


class HostNames:
    """The host names of one server. Addresses and names without a dot are always accepted. ``given``: URLs,
    ``host:port`` or names. ``setting``: the setting in which an administrator can add a name, for messages."""

    def __init__(self, given: Iterable[str | None], setting: str) -> None:
        self._known = {_ascii(_name(_host_and_port(each))) for each in given if each}
        self._setting = setting

    async def accepts(self, request: Request) -> bool:
        """Return True if the request came under one of the names, or asks for something public, such as a health
        check."""
        if request.need is Need.NOTHING and request.route != "page":
            return True
        return await self.accepts_name(request.headers.get("Host", ""))

    async def accepts_name(self, host: str) -> bool:
        """Return True if the value of a header ``Host`` names this server."""
        return self.knows(host) or _name(host) in await asyncio.to_thread(_machine_names)

    def knows(self, host: str) -> bool:
        """Return True if this can be said of a header ``Host`` without asking the DNS."""
        name = _name(host)
        return _is_never_public(name) or name in self._known

    def refusal(self, host: str) -> Forbidden:
        """Return the error for a request that came under another name."""
        return unknown_host(host, self._setting)


def unknown_host(host: str, setting: str) -> Forbidden:
    """Return the error for a request that came under this name. ``setting``: where the name can be added."""
    return Forbidden(
        f"{_name(host)[:200]!r} is not an allowed host name for this server. Without access control, unknown host "
        f"names are rejected to prevent DNS rebinding attacks. If the name is correct, add it to {setting}",
        outcome="not_applied",
    )


def _host_and_port(given: str) -> str:
    return urlsplit(given).netloc if "://" in given else given


@lru_cache(256)
def _name(place: str) -> str:
    """Return the host name without port and final dot, in lower case."""
    place = place.strip().lower()
    name = place.partition("]")[0] + "]" if place.startswith("[") else place.partition(":")[0]
    return name.removesuffix(".")


def _ascii(name: str) -> str:
    """Return the name as browsers send it."""
    with suppress(UnicodeError):
        return name.encode("idna").decode()
    return name


def _is_never_public(name: str) -> bool:
    """Return True for addresses, and for names that the public DNS does not have: names without a dot, as machines and
    containers call each other, and those below ``localhost``. Browsers take a name that ends in a number for an
    address."""
    last = name.rpartition(".")[2]
    return last == name or last.isdecimal() or last == "localhost" or name.startswith("[")


@cache
def _machine_names() -> frozenset[str]:
    """Return the names of this machine, including the one in multicast DNS. May ask the DNS."""
    name = socket.gethostname()
    return frozenset(map(_name, (name, f"{name.partition('.')[0]}.local", socket.getfqdn(name))))
