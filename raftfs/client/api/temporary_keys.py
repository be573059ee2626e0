"""The ``AsyncClient`` method that creates temporary S3 keys."""

from __future__ import annotations

from collections.abc import Iterable

from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.cluster import parse_grants
from raftfs.client.http.request import json_request
from raftfs.errors import NoSuchRoute, UpgradeUnfinished
from raftfs.models import Grant, TokenEntry
from raftfs.models.temporary_keys import TemporaryKey, TemporaryKeyRequest
from raftfs.models.validation import build_model
from raftfs.net.tokens import make_s3_secret


class TemporaryKeyMixin(BaseClientMixin):
    async def temporary_key_create(
        self, expires_s: float, grants: Iterable[str | Grant] | None = None, *, timeout: float | None = None
    ) -> TemporaryKey:
        """Create a short-lived S3 key that acts as your token, and ends with it at the latest. ``grants`` restrict the
        key to those of your current permissions that they include.

        Raises Forbidden for a session, temporary key or service account, InvalidRequest for a root token or if you have
        too many temporary keys, and UpgradeUnfinished.
        """
        secret = make_s3_secret()
        body = build_model(TemporaryKeyRequest, s3_secret=secret, expires_s=expires_s, grants=_parse(grants))
        try:
            created = await self._fetch_json(json_request("POST", "/v1/temporary-keys", body, timeout), TokenEntry)
        except NoSuchRoute:
            raise UpgradeUnfinished(
                "temporary keys require data format 6: upgrade all members and frontends", outcome="not_applied"
            ) from None
        assert created.expires_ms is not None
        return TemporaryKey(name=created.name, secret=secret, expires_ms=created.expires_ms)


def _parse(grants: Iterable[str | Grant] | None) -> list[Grant] | None:
    if grants is None:
        return None
    if isinstance(grants, str):
        return parse_grants(grants)
    return parse_grants(one if isinstance(one, str) else f"{one.role}:{one.prefix}" for one in grants)
