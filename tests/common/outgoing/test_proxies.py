"""The proxy and the credentials that the environment gives to requests to other services."""

from pathlib import Path

import pytest
from yarl import URL

from raftfs.common.outgoing.proxies import proxy_for


def test_proxy_gets_its_credentials_from_its_url_or_from_netrc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "netrc").write_text("machine proxy.test login ann password a@b\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    monkeypatch.setenv("https_proxy", "http://proxy.test:3128")
    monkeypatch.setenv("http_proxy", "http://bob:own@proxy.test:3128")
    monkeypatch.setenv("no_proxy", "near.test")
    assert proxy_for(URL("https://far.test")) == URL("http://ann:a%40b@proxy.test:3128")
    assert proxy_for(URL("http://far.test")) == URL("http://bob:own@proxy.test:3128")
    assert proxy_for(URL("https://near.test")) is None
