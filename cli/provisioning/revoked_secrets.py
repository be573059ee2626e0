"""Keeps ``raftfs serve`` from registering a secret again that was revoked or replaced.

The cluster keeps no record of revocations, so a local file lists each secret that the cluster has accepted, with the
name of its credential. If that credential no longer has the secret, the secret was revoked.
"""

import hashlib
import logging
import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from raftfs.client import AsyncClient
from raftfs.common.disk import fsync
from raftfs.common.redaction import redact
from raftfs.errors import ConfigError, NotFound
from raftfs_cli.provisioning.apply_file import ApplyFile
from raftfs_cli.provisioning.credentials import list_tokens_with_hashes

log = logging.getLogger("raftfs.serve")


class Registration(NamedTuple):
    """The name of a credential, and the SHA-256 digest of its secret."""

    name: str
    digest: str


class SecretRecord:
    """The record in ``file``, for the credentials that ``wanted`` declares."""

    def __init__(self, file: Path, wanted: ApplyFile) -> None:
        self._file = file
        self._wanted = wanted
        s3_keys = (*wanted.keys, *wanted.users, *wanted.service_accounts)
        self._declared = {Registration(key.id, _digest(key.secret)) for key in s3_keys}
        self._declared |= {Registration(token.name, _digest(token.secret)) for token in wanted.tokens}

    def clear(self) -> None:
        """Start the record of a store in which nothing can have been revoked."""
        self._save(set())

    async def replace_if_lost(self, client: AsyncClient, new_name: str | None) -> None:
        """Without a record, any missing credential may have been revoked, unless it is known to be new."""
        if not self._file.exists():
            names = {token.name for token in await client.admin.tokens.list()}
            self._save({one for one in self._declared if one.name not in names and one.name != new_name})

    async def add_accepted(self, client: AsyncClient) -> None:
        """Record the declared secrets that the cluster has now."""
        recorded = self._load()
        if accepted := await _select_current(client, self._declared - recorded):
            self._save(recorded | accepted)

    async def allow_renaming(self, client: AsyncClient, name: str) -> None:
        """Let a declared credential take over the secret of ``name``, provided that it is still valid."""
        recorded = self._load()
        digests = {one.digest for one in self._declared}
        shared = [one for one in recorded if one.name == name and one.digest in digests]
        self._save(recorded - await _select_current(client, shared))

    async def without_revoked(self, client: AsyncClient) -> ApplyFile:
        """Return the desired state without the credentials whose secrets were revoked, and log those."""
        pending = self._declared - await _select_current(client, self._declared)
        digests = {one.digest for one in pending}
        earlier = {one for one in self._load() if one.digest in digests}
        revoked = {one.digest for one in earlier - await _select_current(client, earlier)}
        skipped = {one.name for one in pending if one.digest in revoked}
        wanted = self._wanted
        pending_names = {one.name for one in pending}
        # A service account cannot be created without its parent.
        skipped |= {one.id for one in wanted.service_accounts if one.parent in skipped and one.id in pending_names}
        for name in sorted(skipped):
            log.error("%s is not set up, because its secret may have been revoked: restart with a new secret", name)
        remaining = {
            "keys": [one for one in wanted.keys if one.id not in skipped],
            "tokens": [one for one in wanted.tokens if one.name not in skipped],
            "users": [one for one in wanted.users if one.id not in skipped],
            "service_accounts": [one for one in wanted.service_accounts if one.id not in skipped],
        }
        return ApplyFile(**(vars(wanted) | remaining))

    def _load(self) -> set[Registration]:
        try:
            lines = [line.split() for line in self._file.read_text("ascii").splitlines()]
            return {Registration(name, digest) for name, digest in lines}
        except ValueError:
            raise ConfigError(f"{self._file} is corrupt: delete it, and start again") from None

    def _save(self, registrations: set[Registration]) -> None:
        lines = [f"{one.name} {one.digest}\n" for one in sorted(registrations)]
        fsync.write_durably(self._file, "".join(lines).encode())


async def _select_current(client: AsyncClient, registrations: Iterable[Registration]) -> set[Registration]:
    """Return those whose credential exists and has that secret. A disabled one counts, because it stays disabled."""
    now_ms = time.time() * 1000
    tokens = {token.name: token for token in await client.admin.tokens.list()}
    hashes = {token.name: token.sha256 for token in await list_tokens_with_hashes(client)}  # omits users
    current = set()
    for registration in registrations:
        token = tokens.get(registration.name)
        if token is None or (token.expires_ms is not None and token.expires_ms <= now_ms):
            continue
        digest = await _read_s3_digest(client, token.name) if token.s3 else hashes.get(token.name)
        if digest == registration.digest:
            current.add(registration)
    return current


async def _read_s3_digest(client: AsyncClient, name: str) -> str | None:
    try:
        return _digest(redact(await client.admin.tokens.s3_secret(name, disabled=True)))
    except NotFound:
        return None


def _digest(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
