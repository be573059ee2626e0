"""The tokens for the chart's value ``csi.existingDirectories``, which the setup Job keeps equal to that list."""

import base64
from collections.abc import Callable, Mapping

from raftfs.client import AsyncClient
from raftfs.common.net.tokens import make_token
from raftfs.common.redaction import redact
from raftfs.interfaces.csi.existing_directories import SECRET_PREFIX, TOKEN_PREFIX
from raftfs.interfaces.csi.kubernetes import Kubernetes
from raftfs.interfaces.csi.volumes import TOKEN_KEY


async def reconcile_directory_tokens(
    client: AsyncClient, api: Kubernetes, namespace: str, grants: Mapping[str, str], report: Callable[[str], None]
) -> None:
    """Give each entry of ``grants`` (name: ROLE:PATH) a token and a Secret in ``namespace``, and revoke the tokens of
    all other entries. It can be interrupted and repeated.

    The Secret of a removed entry stays: without it, the kubelet would not call the node plugin, whose error says what
    to do.
    """
    names = [token.name for token in await client.admin.tokens.list()]
    registered = {name.removeprefix(TOKEN_PREFIX) for name in names if name.startswith(TOKEN_PREFIX)}
    for name in sorted(registered - grants.keys()):
        await client.admin.tokens.revoke(TOKEN_PREFIX + name, shares=True)
        report(f"revoked token {TOKEN_PREFIX}{name}")

    secrets = f"/api/v1/namespaces/{namespace}/secrets"
    for name, grant in grants.items():
        secret = await api.get(f"{secrets}/{SECRET_PREFIX}{name}")
        if secret is not None and name in registered:  # running mounts keep their token, and follow a changed grant
            token = redact(base64.b64decode(secret["data"][TOKEN_KEY]).decode())
        else:  # a revoked token is never registered again
            if secret is not None:
                await api.delete(f"{secrets}/{SECRET_PREFIX}{name}", uid=secret["metadata"]["uid"])
            token = redact(make_token())
            data = {TOKEN_KEY: base64.b64encode(token.encode()).decode()}
            await api.create(secrets, {"metadata": {"name": SECRET_PREFIX + name}, "data": data, "immutable": True})
        await client.admin.tokens.create(TOKEN_PREFIX + name, [grant], token=token, replace=True)
        report(f"registered token {TOKEN_PREFIX}{name} with {grant}")
