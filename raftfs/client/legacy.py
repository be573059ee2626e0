"""Support for servers of releases up to 0.3.0 that is built from the client's own methods. See also ``api.legacy``."""

from raftfs.client.api.admin.tokens import Tokens
from raftfs.client.api.listing import ListingMixin


async def revoke_token_and_its_shares(client: ListingMixin, name: str) -> None:
    await Tokens(client).revoke(name, shares=True)
