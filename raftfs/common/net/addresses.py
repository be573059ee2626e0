"""Parsing and validation of server addresses (``host:port``) and URLs, and detection of loopback addresses."""

import ipaddress
from functools import lru_cache
from typing import Final
from urllib.parse import urlsplit

from raftfs.errors import ConfigError


@lru_cache(256)  # clients check the URL of every request
def in_the_clear(url: str) -> bool:
    """Return True if a request to ``url`` would cross a network without TLS."""
    return not url.startswith("https://") and not names_this_machine(urlsplit(url).hostname or "")


def split_address(address: str) -> tuple[str, int]:
    """Parse ``host:port`` or ``[IPv6]:port`` into (host, port). Raises ValueError."""
    host, colon, port = address.rpartition(":")
    if not colon or not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise ValueError(f"address {address!r} is not host:port with a port from 1 to 65535")
    return host.strip("[]"), int(port)


def is_port_only(address: str) -> bool:
    """Return True for ``:port``, on which a server listens with all IPv4 and IPv6 addresses of its machine."""
    port = address[1:]
    return address.startswith(":") and port.isdecimal() and 0 < int(port) < 65536


def split_listen_address(address: str) -> tuple[str | None, int]:
    """Like ``split_address``, but also accept ``:port``, whose host is None. Raises ConfigError."""
    if is_port_only(address):
        return None, int(address[1:])
    try:
        return split_address(address)
    except ValueError as error:
        raise ConfigError(f"cannot listen: {error}") from None


def wrong_address(address: str) -> str | None:
    """Return an error message if ``address`` is not of the form ``host:port``, otherwise None."""
    if "://" in address:
        return f"{address} must be host:port, without {address.split('://')[0]}://"
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        return f"{address} must be host:port"
    if ":" in host and not is_ip_address(host.strip("[]")):
        return f"{address} has no port: write an IPv6 address as [{address}]:PORT"
    return None


NEEDS_BRACKETS: Final = "needs brackets around its IPv6 address, as in http://[::1]:7401"


def lacks_brackets(url: str) -> bool:
    """Return True if a URL contains an IPv6 address without brackets, which makes its port ambiguous."""
    netloc = urlsplit(url).netloc
    return netloc.count(":") > 1 and not netloc.startswith("[")


def is_loopback(address: str) -> bool:
    """Return True if only this machine can reach ``host:port``. Raises ValueError for a malformed address."""
    if is_port_only(address):
        return False
    if (problem := wrong_address(address)) is not None:
        raise ValueError(problem)
    return names_this_machine(split_address(address)[0])


def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def names_this_machine(host: str) -> bool:
    """Return True if ``host`` is ``localhost`` or a loopback IP address."""
    return host == "localhost" or (is_ip_address(host) and ipaddress.ip_address(host).is_loopback)
