"""Reverse proxy support: the server's public URL, and the addresses of the clients behind the proxies.

Clients can forge proxy headers, so these headers are trusted only on requests from a configured proxy.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from typing import Final

from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

_PARAMETER: Final = re.compile(
    r"""\s*([\w!#$%&'*+.^`|~-]+)=(?:"((?:[^"\\]|\\.)*)"|([^\s"(),/;<=>?@\[\\\]{}]+))\s*([,;]|$)"""
)
"""One parameter of the ``Forwarded`` header (RFC 7239, 4) and its separator. A comma ends one proxy's parameters."""

_Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Headers = CIMultiDict[str] | CIMultiDictProxy[str]


class Proxies:
    """The reverse proxies in front of one server. ``trusted`` lists their addresses and networks. ``path_prefix`` is
    the path of the public URL without a trailing slash, and may be empty."""

    def __init__(self, public_url: str | None = None, trusted: Iterable[str] = ()) -> None:
        self.folder, self._origin = "", ""
        if public_url is not None:
            url = URL(public_url)
            self.folder, self._origin = url.raw_path.rstrip("/"), str(url.origin())
        self._trusted = [ipaddress.ip_network(each) for each in trusted]

    def is_trusted(self, address: str) -> bool:
        return bool(self._trusted) and self._trusts(_address(address))

    def client_address(self, address: str, headers: Headers) -> str:
        """Return the client's address as seen by the outermost trusted proxy. Each proxy appends its sender."""
        if self.is_trusted(address):
            for text in reversed(_sender_addresses(headers)):
                sender = _address(text)
                if sender is None:
                    break
                address = str(sender)
                if not self._trusts(sender):
                    break
        return address

    def is_own(self, origin: str, address: str, headers: Headers) -> bool:
        """Return True if ``origin`` is this server's own origin. ``address`` is the request's direct sender."""
        if origin == self._origin:
            return True
        host = origin.partition("://")[2]
        return host == headers.get("Host") or (self.is_trusted(address) and host == _host(headers))

    def _trusts(self, address: _Address | None) -> bool:
        return address is not None and any(address in network for network in self._trusted)


NO_PROXIES: Final = Proxies()


def _sender_addresses(headers: Headers) -> list[str]:
    """Return the addresses that the proxies have recorded. ``X-Forwarded-For`` takes precedence over ``Forwarded``,
    which most proxies pass through from the client unchanged."""
    if lines := headers.getall("X-Forwarded-For", ()):
        return ",".join(lines).split(",")
    return [said.get("for", "") for said in _forwarded(headers)]


def _host(headers: Headers) -> str | None:
    """Return the host that the client requested, as reported by the proxies."""
    if (text := headers.get("X-Forwarded-Host")) is not None:
        return text.partition(",")[0].strip()
    return next((said["host"] for said in _forwarded(headers) if "host" in said), None)


def _forwarded(headers: Headers) -> list[dict[str, str]]:
    """Return each proxy's parameters in the ``Forwarded`` header. After a malformed one, skip to the next comma."""
    text, at = ",".join(headers.getall("Forwarded", ())), 0
    found: list[dict[str, str]] = [{}]
    while at < len(text):
        parameter = _PARAMETER.match(text, at)
        if parameter is None:
            found.append({})
            at = text.find(",", at) + 1 or len(text)
            continue
        name, quoted, plain, after = parameter.groups()
        found[-1][name.lower()] = plain if quoted is None else re.sub(r"\\(.)", r"\1", quoted)
        if after == ",":
            found.append({})
        at = parameter.end()
    return found


def _address(text: str) -> _Address | None:
    """Parse an IP address with an optional port, such as ``[2001:db8::1]:4711``. Return None if it is malformed."""
    text = text.strip()
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    return address.ipv4_mapped or address if isinstance(address, ipaddress.IPv6Address) else address
