"""The secrets of a backup: tokens, S3 keys, share links and bindings, encrypted in the age format.

A node with ``backup_recipients`` encrypts them itself, so the backup host needs only ``reader:/`` and never sees them.
A host that chooses the recipients could choose its own key, and therefore needs ``admin:/``.
"""

import base64
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.common import encryption
from raftfs.copying.backup.gaps import WITHOUT_SECRETS
from raftfs.copying.portable.configuration import (
    PLAIN_SECTIONS,
    SECTIONS,
    decode_configuration,
    encode_configuration,
    select_sections,
)
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.permissions import is_admin
from raftfs.errors import Forbidden, InvalidRequest
from raftfs.models.configuration import ADMIN_SECTIONS, Configuration, SealedSecrets

_NO_RECIPIENT: Final = (
    "no key to encrypt secrets to; create one with `raftfs backup keygen`, and set backup_recipients on the nodes or "
    "pass --recipient. To leave them out, pass --no-secrets"
)


async def read_sealed_configuration(
    client: AsyncClient, recipients: Sequence[str], omissions: Omissions, *, with_secrets: bool
) -> tuple[Configuration, SealedSecrets | None]:
    """Return the configuration without its secrets, and the encrypted secrets if there is a key for them. Raises
    Forbidden if ``recipients`` are given, but the client may not read the secrets."""
    if recipients:
        whole = await read_configuration(client, omissions, SECTIONS)
        return select_sections(whole, PLAIN_SECTIONS), _seal(select_sections(whole, ADMIN_SECTIONS), recipients)
    sealed = await _fetch_from_node(client) if with_secrets else None
    sections = [section for section in SECTIONS if section not in ADMIN_SECTIONS]
    if sealed is not None:
        return await read_configuration(client, omissions, sections), sealed
    if await is_admin(client):
        sections.append("bindings")  # they are not secret
    reason = _NO_RECIPIENT if with_secrets else WITHOUT_SECRETS
    return await read_configuration(client, omissions, sections, unrequested_reason=reason), None


def _seal(secrets: Configuration, recipients: Sequence[str]) -> SealedSecrets:
    if secrets.tokens is None:
        raise Forbidden(
            "--recipient requires admin:/, because this machine then reads the secrets. To back them up with "
            "reader:/, set backup_recipients in the configuration of the nodes instead",
            outcome="not_applied",
        )
    encrypted = encryption.encrypt(encode_configuration(secrets), recipients)
    return SealedSecrets(
        recipients=list(recipients),
        counts={section: len(getattr(secrets, section) or ()) for section in ADMIN_SECTIONS},
        data=base64.b64encode(encrypted).decode(),
    )


async def _fetch_from_node(client: AsyncClient) -> SealedSecrets | None:
    sealed = await client._fetch_json(Request("GET", "/v1/backups/secrets"), SealedSecrets)
    return sealed if sealed.recipients else None


def unseal(sealed: SealedSecrets, identity: Path, omissions: Omissions) -> Configuration:
    """Decrypt the secrets with the keys in an identity file. Blocks. Raises InvalidRequest, CorruptData, OSError."""
    identities = encryption.Identities(identity)
    if set(identities.recipients).isdisjoint(sealed.recipients):
        raise InvalidRequest(
            f"{identity} has no key for this backup, whose secrets are encrypted to {', '.join(sealed.recipients)}"
        )
    document = decode_configuration(identities.decrypt(base64.b64decode(sealed.data)), omissions)
    return select_sections(document, ADMIN_SECTIONS)
