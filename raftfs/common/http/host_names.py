"""Protection against DNS rebinding, for servers without TLS and authentication.

A web page's owner can point its host name at this machine. The browser then treats the page as same-origin and lets it
read and write; only the ``Host`` header distinguishes its requests. Servers with authentication or TLS accept any host
name, because such a page has no token, and the certificate would not match its name.
"""

import socket
from collections.abc import Iterable
from contextlib import suppress
from functools import cache, lru_cache
from urllib.parse import urlsplit

from raftfs.common.http.request import Request
from raftfs.common.protocol.routes import RequiredAccess
from raftfs.common.thread_pool import to_thread
from raftfs.errors import Forbidden


class AllowedHosts:
    """The host names that a server accepts, in addition to IP addresses and names without a dot. ``given`` contains
    URLs, ``host:port`` or names. ``setting`` names the setting that adds a host name, for error messages."""

    def __init__(self, given: Iterable[str | None], setting: str) -> None:
        self._known = {_to_idna(_normalize_host(_extract_host_and_port(each))) for each in given if each}
        self._setting = setting

    async def is_request_allowed(self, request: Request) -> bool:
        """Return True if the request's host is allowed, or if its route is public, such as a health check."""
        if request.required_access is RequiredAccess.NOTHING and request.route != "page":
            return True
        return await self.is_host_allowed(request.headers.get("Host", ""))

    async def is_host_allowed(self, host: str) -> bool:
        """Return True if the value of a ``Host`` header names this server. May query the DNS."""
        return self.accepts_without_dns(host) or _normalize_host(host) in await to_thread(_machine_names)

    def accepts_without_dns(self, host: str) -> bool:
        name = _normalize_host(host)
        return _is_ip_or_non_public_name(name) or name in self._known

    def rejection_error(self, host: str) -> Forbidden:
        return unknown_host_error(host, self._setting)


def unknown_host_error(host: str, setting: str) -> Forbidden:
    return Forbidden(
        f"{_normalize_host(host)[:200]!r} is not an allowed host name for this server. Without access control, unknown "
        f"host names are rejected to prevent DNS rebinding attacks. If the name is correct, add it to {setting}",
        outcome="not_applied",
    )


def _extract_host_and_port(given: str) -> str:
    return urlsplit(given).netloc if "://" in given else given


@lru_cache(256)
def _normalize_host(host: str) -> str:
    """Return a host name in lower case, without its port and trailing dot."""
    host = host.strip().lower()
    name = host.partition("]")[0] + "]" if host.startswith("[") else host.partition(":")[0]
    return name.removesuffix(".")


def _to_idna(name: str) -> str:
    """Return a host name in the ASCII form that browsers send."""
    with suppress(UnicodeError):
        return name.encode("idna").decode()
    return name


def _is_ip_or_non_public_name(name: str) -> bool:
    """Return True for IP addresses and for names outside the public DNS: those without a dot and those below
    ``localhost``. Browsers treat a name that ends in a number as an address."""
    last = name.rpartition(".")[2]
    return last == name or last.isdecimal() or last == "localhost" or name.startswith("[")


@cache
def _machine_names() -> frozenset[str]:
    """Return this machine's host names, including its multicast DNS name. May query the DNS."""
    name = socket.gethostname()
    return frozenset(map(_normalize_host, (name, f"{name.partition('.')[0]}.local", socket.getfqdn(name))))
