"""Reverse proxy support: the server's public URL, and the addresses of the clients behind the proxies.

Clients can forge proxy headers, so these headers are trusted only on requests from a configured proxy.
"""

import ipaddress
import re
from collections.abc import Iterable
from typing import Final

from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

_FORWARDED_PARAMETER: Final = re.compile(
    r"""\s*([\w!#$%&'*+.^`|~-]+)=(?:"((?:[^"\\]|\\.)*)"|([^\s"(),/;<=>?@\[\\\]{}]+))\s*([,;]|$)"""
)
"""One parameter of the ``Forwarded`` header (RFC 7239, 4) and its separator. A comma ends one proxy's parameters."""

_Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Headers = CIMultiDict[str] | CIMultiDictProxy[str]


class ReverseProxies:
    """The reverse proxies in front of one server. ``trusted`` lists their addresses and networks. ``path_prefix`` is
    the path of the public URL without a trailing slash, and may be empty."""

    def __init__(self, public_url: str | None = None, trusted: Iterable[str] = ()) -> None:
        self.path_prefix, self._origin = "", ""
        if public_url is not None:
            url = URL(public_url)
            self.path_prefix, self._origin = url.raw_path.rstrip("/"), str(url.origin())
        self._trusted = [ipaddress.ip_network(each) for each in trusted]

    def is_trusted(self, address: str) -> bool:
        return bool(self._trusted) and self._is_trusted_ip(_parse_ip(address))

    def client_address(self, address: str, headers: Headers) -> str:
        """Return the address of the client: the nearest sender, from ``address`` back, that is not a trusted proxy."""
        if self.is_trusted(address):
            for text in reversed(_forwarded_for_addresses(headers)):
                sender = _parse_ip(text)
                if sender is None:
                    break
                address = str(sender)
                if not self._is_trusted_ip(sender):
                    break
        return address

    def is_own_origin(self, origin: str, address: str, headers: Headers) -> bool:
        """Return True if ``origin`` is this server's own origin. ``address`` is the request's direct sender."""
        if origin == self._origin:
            return True
        host = origin.partition("://")[2]
        return host == headers.get("Host") or (self.is_trusted(address) and host == _forwarded_host(headers))

    def _is_trusted_ip(self, address: _Address | None) -> bool:
        return address is not None and any(address in network for network in self._trusted)


NO_PROXIES: Final = ReverseProxies()


def _forwarded_for_addresses(headers: Headers) -> list[str]:
    """Return the addresses that the proxies have recorded. ``X-Forwarded-For`` takes precedence over ``Forwarded``,
    which most proxies pass through from the client unchanged."""
    if lines := headers.getall("X-Forwarded-For", ()):
        return ",".join(lines).split(",")
    return [hop.get("for", "") for hop in _parse_forwarded(headers)]


def _forwarded_host(headers: Headers) -> str | None:
    """Return the host that the client requested, as reported by the proxies."""
    if (text := headers.get("X-Forwarded-Host")) is not None:
        return text.partition(",")[0].strip()
    return next((hop["host"] for hop in _parse_forwarded(headers) if "host" in hop), None)


def is_forwarded_from_https(headers: Headers) -> bool:
    """Return True if the proxies report that the client used TLS. This is not verified, so use it only for URLs that
    are returned to the same client."""
    scheme = headers.get("X-Forwarded-Proto")
    if scheme is None:
        scheme = next((hop["proto"] for hop in _parse_forwarded(headers) if "proto" in hop), "")
    return scheme.partition(",")[0].strip().lower() == "https"


def _parse_forwarded(headers: Headers) -> list[dict[str, str]]:
    """Return each proxy's parameters in the ``Forwarded`` header. After a malformed one, skip to the next comma."""
    text, at = ",".join(headers.getall("Forwarded", ())), 0
    hops: list[dict[str, str]] = [{}]
    while at < len(text):
        parameter = _FORWARDED_PARAMETER.match(text, at)
        if parameter is None:
            hops.append({})
            at = text.find(",", at) + 1 or len(text)
            continue
        name, quoted, token, after = parameter.groups()
        hops[-1][name.lower()] = token if quoted is None else re.sub(r"\\(.)", r"\1", quoted)
        if after == ",":
            hops.append({})
        at = parameter.end()
    return hops


def _parse_ip(text: str) -> _Address | None:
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
