"""The token cookie with which the dashboard lets the browser download files directly."""

from pathlib import Path

from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT, new_token, send


async def test_download_cookie_authorizes_only_file_and_archive_reads(tmp_path: Path) -> None:
    """Browsers send cookies automatically, so the cookie must not authorize requests that another site could forge."""
    async with InProcessCluster(tmp_path, nodes=3, auth=AUTH) as cluster:
        assert (await send(cluster.urls[0], "PUT", "/v1/files/mine/f?parents", ROOT, b"content")).status == 201
        assert (await send(cluster.urls[0], "PUT", "/v1/files/theirs", ROOT, b"secret")).status == 201
        cookie = f"raftfs_download={await new_token(cluster.urls[0], 'reader', 'reader:/mine')}"
        root = f"raftfs_download={ROOT}"
        for url in cluster.urls:
            response = await send(url, "GET", "/v1/files/mine/f", Cookie=cookie)
            assert (response.status, response.body) == (200, b"content")
            assert (await send(url, "HEAD", "/v1/files/mine/f", Cookie=cookie)).status == 200
            assert (await send(url, "GET", "/v1/files/theirs", Cookie=cookie)).status == 403
            assert (await send(url, "GET", "/v1/archive/mine?names=f", Cookie=cookie)).body.startswith(b"PK")
            assert (await send(url, "GET", "/v1/archive/?names=theirs", Cookie=cookie)).status == 403
            assert (await send(url, "GET", "/v1/files/mine/f", Cookie="raftfs_download=x")).status == 401
            for method, target in (
                ("PUT", "/v1/files/mine/f"),
                ("PATCH", "/v1/files/mine/f"),
                ("DELETE", "/v1/files/mine/f"),
                ("GET", "/v1/dirs/"),
                ("GET", "/v1/history/mine/f"),
                ("GET", "/v1/cluster"),
                ("GET", "/v1/tokens"),
            ):
                assert (
                    await send(url, method, target, body=b"" if method != "GET" else None, Cookie=root)
                ).status == 401


async def test_download_cookie_is_scoped_to_the_url_and_rejects_injected_attributes(tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster:

        async def ask(url: str, token: str = ROOT) -> tuple[int, str | None]:
            response = await send(cluster.urls[0], "GET", "/ui/download-cookie", token, Raftfs_Download_Url=url)
            return response.status, response.headers.get("Set-Cookie")

        cookie = f"raftfs_download={ROOT}; Path=%s; Max-Age=60; HttpOnly; SameSite=Strict"
        assert await ask("http://host/v1/files/f") == (204, cookie % "/v1/files/f")
        assert await ask("https://host/store/v1/files/f") == (204, cookie % "/store/v1/files/f" + "; Secure")
        assert await ask("http://host/v1/files/deep/" + "%C3%A4" * 200) == (204, cookie % "/v1/files/deep/")
        for url, token in (("http://host/f;Domain=org", ROOT), ("/f", ROOT), ("http://host/f", "a;Domain=org")):
            assert await ask(url, token) == (400, None)
