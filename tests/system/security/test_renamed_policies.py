"""Swapping a directory that has a short history policy with one that inherits a long one deletes no versions."""

import aiohttp
import pytest

from raftfs import HistoryPolicy, errors
from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.options import Options
from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
from tests.system.security.sign_in_site import Site, issuer, site

__all__ = ["issuer", "site"]


@pytest.mark.parametrize("site", [{"nodes": 2}], indirect=True)
async def test_the_rejection_reaches_the_client_and_its_advice_works(site: Site) -> None:
    admin = site.admin
    await admin.buckets.create("site", versioning="Enabled")
    for path in ("/site/staging/page", "/site/live/page", "/site/live/page"):
        await admin.write(path, b"text", parents=True)
    await admin.admin.history_policies.set("/site/staging", HistoryPolicy(versions=0))
    token = await admin.admin.tokens.create("app", ["reader,put,delete:/site"])
    app = site.client(token)

    async with WebdavServer(WebdavConfig("127.0.0.1:0"), CallerAuthenticator(Options((site.url,)))) as webdav:
        headers = {"Authorization": f"Bearer {token}", "Destination": f"{webdav.url}/site/live"}
        async with aiohttp.request("MOVE", f"{webdav.url}/site/staging", headers=headers) as response:
            assert response.status == 403
            assert "history policy of /site/staging" in await response.text()
    await app.rename("/site/live", "/site/old")
    for client in (app, admin):
        with pytest.raises(errors.Forbidden, match="give /site/live a policy of its own") as rejection:
            await client.rename("/site/staging", "/site/live")
        assert rejection.value.outcome == "not_applied"

    await admin.mkdir("/site/live")
    await admin.admin.history_policies.set("/site/live", HistoryPolicy())
    await app.rename("/site/staging", "/site/live", replace=True)
    await app.write("/site/live/page", b"new")
    assert (await admin.admin.history_policies.show("/site/live")).kept_files == 3
