"""The permission that a complete copy needs: only an administrator can set IDs, times, authors and secrets."""

from raftfs.client import AsyncClient
from raftfs.common import paths


async def is_admin(client: AsyncClient) -> bool:
    grants = (await client.auth.whoami()).grants
    return any((grant.role, grant.prefix) == ("admin", paths.ROOT) for grant in grants)
