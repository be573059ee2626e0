"""Registers the chart's own tokens, but never one that was revoked.

The cluster keeps no record of revocations, so a ConfigMap has an entry for each token that the cluster has accepted. A
token that has an entry but is not in the cluster was revoked or replaced.
"""

import hashlib
from collections.abc import Callable, Mapping
from typing import Final

from raftfs.client import AsyncClient
from raftfs.errors import ConfigError
from raftfs.interfaces.csi.existing_directories import TOKEN_PREFIX as DIRECTORY_PREFIX
from raftfs.interfaces.csi.kubernetes import Kubernetes
from raftfs_cli.provisioning.credentials import list_tokens_with_hashes

NAME_PREFIX: Final = "kubernetes-"
_HAS_RECORD: Final = "tokens"

Tokens = Mapping[str, tuple[str, list[str]]]
"""The secret and the permissions of each token, by name."""


async def record_cluster(client: AsyncClient, api: Kubernetes, config_map: str, identity: str, tokens: Tokens) -> None:
    """Record the cluster's identity and the tokens that it has had. It is one change, because an identity without a
    record of tokens means that their history is unknown."""
    record = await _update(api, config_map, {})
    present = {
        token.name: token.sha256
        for token in await list_tokens_with_hashes(client)
        if token.sha256 and token.name.startswith(NAME_PREFIX) and not token.name.startswith(DIRECTORY_PREFIX)
    }
    entries = {_entry(digest): name for name, digest in present.items()}
    if _HAS_RECORD not in record and ("identity" in record or present):
        # An older chart set the cluster up, or the ConfigMap was emptied. Any missing token may have been revoked.
        entries |= {_entry(_digest(token)): name for name, (token, _) in tokens.items() if name not in present}
    await _update(api, config_map, {"identity": identity, _HAS_RECORD: "recorded", **entries})


async def register(
    client: AsyncClient, api: Kubernetes, config_map: str, tokens: Tokens, report: Callable[[str], None]
) -> None:
    """Call this after ``record_cluster``. It raises ConfigError for revoked tokens, after registering the others."""
    record = await _update(api, config_map, {})
    present = {token.sha256: token for token in await list_tokens_with_hashes(client)}
    revoked = []
    for name, (token, grants) in tokens.items():
        digest = _digest(token)
        found = present.get(digest)
        if found is None and _entry(digest) in record:
            revoked.append(name)
            continue
        # Creating an unchanged token again could undo a concurrent revocation.
        if found is None or found.name != name or [f"{one.role}:{one.prefix}" for one in found.grants] != grants:
            await client.admin.tokens.create(name, grants, token=token, replace=True)
        await _update(api, config_map, {_entry(digest): name})
        report(f"registered token {name}")
    if revoked:
        files = ", ".join(f"{name.removeprefix(NAME_PREFIX)}.token" for name in revoked)
        raise ConfigError(
            f"{', '.join(revoked)} may have been revoked, and will not be registered with the same secret. Delete "
            f"{files} from the directory of `raftfs kubernetes secrets`, apply that command's output, and upgrade the "
            "release again: see docs/operations/security.md#compromised-credentials"
        )


async def _update(api: Kubernetes, config_map: str, entries: Mapping[str, str]) -> Mapping[str, str]:
    """Add entries, and return all of them. This also serves for reading, because the Job's Role allows only patches."""
    updated = await api.patch(config_map, {"data": entries})
    return updated.get("data") or {}


def _digest(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()


def _entry(digest: str) -> str:
    return f"token-{digest}"
