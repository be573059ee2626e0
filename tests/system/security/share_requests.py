"""Builds the requests that create share links."""

from typing import Any

from raftfs.common.net.tokens import make_share_secret, share_digest


def new_link(path: str, **more: Any) -> tuple[str, dict[str, Any]]:
    """Return a new secret, and the request body that shares ``path`` with it."""
    secret = make_share_secret()
    digest = share_digest(secret)
    assert digest is not None
    return secret, {"path": path, "sha256": digest.hex(), **more}
