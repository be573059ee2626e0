"""Grants and revokes each kind of access on a site, and reads what a failback did not merge."""

from raftfs.client import AsyncClient
from raftfs.copying.replication import read_status
from tests.support.iam_policies import allow, policy

SECRET = "correct horse"
READ = policy(allow("GetObject", "team/*"))
WRITE = policy(allow("GetObject PutObject", "team/*"))


async def grant_access(site: AsyncClient, name: str) -> str:
    """Create one of each kind of access, and return the share link."""
    await site.write(f"/{name}/public", b"data", parents=True, public=True)
    await site.admin.tokens.create(f"{name}-key", ["writer:/team"], s3=True)
    for kind in ("detached", "narrowed", "deleted"):
        await site.admin.policies.set(f"{name}-{kind}", WRITE)
    for user in ("deleted", "disabled", "rotated"):
        await site.admin.users.set(f"{name}-{user}", secret=SECRET, policies=[f"{name}-narrowed"])
    await site.admin.users.set(f"{name}-detached", secret=SECRET, policies=[f"{name}-detached", f"{name}-deleted"])
    for account in ("deleted", "disabled"):
        await site.admin.service_accounts.create(f"{name}-{account}-job", SECRET, parent=f"{name}-detached")
    await site.shares.create(f"/{name}", public=True)
    return await site.shares.create(f"/{name}/public")


async def revoke_access(site: AsyncClient, name: str, link: str) -> None:
    await site.admin.tokens.revoke(f"{name}-key")
    await site.admin.policies.set(f"{name}-narrowed", READ)
    await site.admin.users.delete(f"{name}-deleted")
    await site.admin.users.set(f"{name}-disabled", enabled=False)
    await site.admin.users.set(f"{name}-rotated", secret="another secret")
    await site.admin.users.set(f"{name}-detached", policies=[])
    await site.admin.policies.delete(f"{name}-deleted")
    await site.admin.tokens.revoke(f"{name}-deleted-job")
    await site.admin.service_accounts.set(f"{name}-disabled-job", enabled=False)
    await site.shares.delete(link)
    for share in await site.shares.list():
        if share.path == f"/{name}":
            await site.shares.delete(share.name)
    await site.shares.set_public(f"/{name}/public", False)


async def unmerged(site: AsyncClient) -> set[tuple[str, str]]:
    return {(one.what, example) for one in (await read_status(site)).progress.unmerged for example in one.examples}
