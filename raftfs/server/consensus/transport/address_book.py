"""Chooses a member's addresses when the stored membership and the configuration files disagree.

Either can be outdated: the membership until ``cluster move``, and the other members' files after it. A member's own
file settles the question, so handshakes carry its addresses. See docs/design/membership.md.
"""

import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import UnreadableData, read_file
from raftfs.server.consensus.log.membership import Configuration, MemberRecord

log = logging.getLogger(__name__)

_ABANDONED_FILE: Final = "abandoned-addresses"
_WILDCARD_HOSTS: Final = ("0.0.0.0:", "[::]:")


class AddressBook:
    """``configured`` holds the members in the file of the node ``me``. Every ``member`` argument is a stored record."""

    def __init__(self, me: str, configured: Iterable[MemberRecord] = ()) -> None:
        self._configured = {member.id: member for member in configured}
        self.own = self._configured.get(me)
        self._me = me
        self._abandoned: set[tuple[str, str]] = set()  # (name, stored peer), so it expires with ``cluster move``
        self._unconfirmed: set[str] = set()  # members that have not moved along, and may reject this node as a clone
        # From each member's last handshake. None, from older releases, stands for the stored address.
        self._announced_peers: dict[str, str | None] = {}
        self._announced_urls: dict[str, str | None] = {}
        self._logged: dict[str, str | None] = {}  # the last difference of each member

    def abandon_if_relocated(self, stored: Configuration, uuid: str, data_dir: Path) -> None:
        """If this directory runs at a new peer address, it may be a copy, whose stored addresses lead to the original
        cluster. Stop using those that the file does not confirm. That is saved, because this node may restart after its
        own ``cluster move`` and before the others'. Blocks, and raises OSError."""
        assert self.own is not None
        file = data_dir / _ABANDONED_FILE
        saved: list[str] = []
        is_unreadable = False  # then it may name any address
        try:
            saved = read_file(file).decode(errors="replace").splitlines(keepends=True)
        except FileNotFoundError:
            pass
        except UnreadableData:
            is_unreadable = True
        own = stored.get(self._me)
        is_relocated = own is not None and own.uuid == uuid and own.peer != self.own.peer
        lines = []
        for member in stored.members:
            if member.id == self._me:
                continue
            if self.configured_peer(member.id) == member.peer:
                if is_relocated:
                    self._unconfirmed.add(member.id)
                continue
            line = f"{self.own.peer} does not use {member.peer} for {member.id}\n"
            if is_relocated or is_unreadable or line in saved:
                self._abandoned.add((member.id, member.peer))
                lines.append(line)
        if is_unreadable or lines != saved:
            fsync.write_durably(file, "".join(lines).encode())

    def record_peer(self, member: MemberRecord, peer: str | None) -> None:
        """Record the address of a member that has connected to this node; None from older releases. An original never
        connects to a copy, so this can restore an abandoned address."""
        self._announced_peers[member.id] = peer
        if peer is None or peer == member.peer or _is_wildcard(peer):
            self._abandoned.discard((member.id, member.peer))
        self.log_difference(member)

    def record_url(self, member: MemberRecord, url: str | None) -> None:
        """Record the URL of a member that has accepted this node's connection; None from older releases."""
        self._announced_urls[member.id] = url
        self._unconfirmed.discard(member.id)
        self.log_difference(member)

    def forget_announcements(self, name: str) -> None:
        self._announced_peers.pop(name, None)
        self._announced_urls.pop(name, None)

    def configured_peer(self, name: str) -> str | None:
        configured = self._configured.get(name)
        return None if configured is None else configured.peer

    def peers_to_dial(self, member: MemberRecord) -> list[str]:
        """Return the addresses in order of preference. An announced one is never used: it could be that of a clone."""
        peers = [] if (member.id, member.peer) in self._abandoned else [member.peer]
        configured = self.configured_peer(member.id)
        if configured is not None and configured not in peers:
            peers.append(configured)
        return peers

    def url(self, member: MemberRecord) -> str | None:
        """Return the URL for clients and for forwarding, or None if the only known one may lead to another store."""
        if member.id in self._unconfirmed:
            return None
        configured = self._configured.get(member.id)
        url = self._announced_urls.get(member.id, None if configured is None else configured.url)
        if url is not None and not _is_wildcard(url):
            return url
        return None if (member.id, member.peer) in self._abandoned else member.url

    def configured_urls(self) -> list[str]:
        """Return the URLs in the file, except for those that may lead to another store."""
        return [member.url for member in self._configured.values() if member.id not in self._unconfirmed]

    def changed_url(self, member: MemberRecord) -> str | None:
        """Return ``url`` if it is not the stored one."""
        url = self.url(member)
        return None if url is None or url.rstrip("/") == member.url.rstrip("/") else url

    def describe_difference(self, member: MemberRecord) -> str | None:
        """Return a message with the remedy if the member is not at its stored addresses."""
        name = member.id
        stored = f"{member.peer} and {member.url}"
        if not self.peers_to_dial(member):
            return (
                f"{self._me} has a new address and may be a copy, so it does not use {stored} for {name}: add {name} "
                "to the members in its configuration"
            )
        peer = self._announced_peers.get(name, self.configured_peer(name))
        if peer is None or _is_wildcard(peer):
            peer = member.peer
        url = self.changed_url(member) or member.url
        if (peer, url) == (member.peer, member.url):
            return None
        command = f"raftfs cluster move {name} --peer {peer}"
        if url != member.url or name == self._me:
            command += f" --url {url}"
            found = f"{peer} and {url}"
        else:
            found = peer
        return (
            f"{name} is configured with {found}, but the cluster has stored {stored}: correct the configuration, or "
            f"run `{command}`"
        )

    def log_difference(self, member: MemberRecord) -> None:
        difference = self.describe_difference(member)
        if difference is not None and difference != self._logged.get(member.id):
            log.warning("%s", difference)
        self._logged[member.id] = difference


def _is_wildcard(address: str) -> bool:
    """Return True for a URL or ``host:port`` that only says where to listen."""
    return address.rpartition("://")[2].startswith(_WILDCARD_HOSTS)
