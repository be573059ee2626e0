"""Beyond loopback, a configuration must enable TLS and authentication, unless it sets ``insecure = true``."""

from typing import Any

import pytest

from raftfs.config import FrontendConfig, NodeConfig

FILES = {"cert": "x.crt", "key": "x.key", "ca": "ca.crt"}
NODES_TLS = {"ca": "ca.crt"}
AUTH = {"root_tokens": ["0" * 64]}
LOCAL = {"peer_tls": FILES, "auth": None, "url": "http://localhost:7401"}


def node_config(url: str = "https://10.0.0.1:7401", other: str = "https://10.0.0.2:7401", **values: Any) -> NodeConfig:
    members = [{"id": "n1", "peer": "10.0.0.1:7411", "url": url}, {"id": "n2", "peer": "10.0.0.2:7411", "url": other}]
    return NodeConfig(id="n1", cluster_id="c", data_dir="/d", **{"auth": AUTH, **values}, members=members)


def test_non_loopback_node_is_valid_with_tls_on_both_ports_or_if_insecure() -> None:
    assert node_config(peer_tls=FILES, client_tls=FILES).client_tls is not None
    clear = node_config(insecure=True, url="http://10.0.0.1:7401", other="http://10.0.0.2:7401", auth=None)
    assert clear.client_tls is None


@pytest.mark.parametrize(
    ("values", "says"),
    [
        ({"client_tls": FILES}, r"set \[peer_tls\]"),
        ({"peer_tls": FILES, "url": "http://10.0.0.1:7401"}, r"set \[client_tls\]"),
        ({"peer_tls": FILES}, r"requires \[client_tls\]"),
        ({"peer_tls": FILES, "client_listen": "0.0.0.0:7401"}, r"set \[client_tls\]"),
        ({"peer_tls": FILES, "client_tls": FILES, "url": "http://10.0.0.1:7401"}, "must begin with https"),
        ({"peer_tls": FILES, "client_tls": FILES, "other": "http://10.0.0.2:7401"}, "10.0.0.2:7401 is not loopback"),
        ({"peer_tls": FILES, "client_tls": FILES, "other": "http://n2"}, "http://n2 is not loopback"),
        ({"peer_tls": FILES, "client_tls": {"cert": "x.crt", "key": "x.key"}}, "client_tls.ca"),
        ({"peer_tls": FILES, "client_tls": FILES, "auth": None}, r"client address .* add the line \[auth\]"),
        ({"peer_tls": FILES, "client_listen": "127.0.0.1:1", "auth": None}, r"url https://10.* add the line \[auth\]"),
        ({**LOCAL, "public_url": "https://files.example"}, r"public_url https://files.* add the line \[auth\]"),
    ],
)
def test_non_loopback_node_without_tls_or_authentication_is_rejected(values: dict[str, Any], says: str) -> None:
    with pytest.raises(ValueError, match=says):
        node_config(**values)


def test_proxy_may_terminate_tls_for_a_node() -> None:
    assert node_config(peer_tls=FILES, client_listen="127.0.0.1:7401").client_address == "127.0.0.1:7401"


def test_non_loopback_frontend_is_valid_with_tls_or_if_insecure() -> None:
    frontend = FrontendConfig(listen="10.0.0.9:7400", nodes=["https://n1:7401"], tls=FILES, nodes_tls=NODES_TLS)
    assert frontend.tls is not None
    assert FrontendConfig(listen="10.0.0.9:7400", nodes=["http://n1:7401"], insecure=True).tls is None


@pytest.mark.parametrize(
    ("values", "says"),
    [
        ({"nodes": ["https://n1:7401"]}, r"set \[tls\]"),
        ({"nodes": ["http://n1:7401"], "tls": FILES}, "http://n1:7401 is not loopback"),
        ({"nodes": ["n1:7401"], "tls": FILES}, "must start with http"),
        ({"nodes": ["https://n1"], "tls": {"cert": "a", "key": "b", "require_client_cert": True}}, "requires ca"),
        ({"nodes": ["https://n1"], "tls": FILES, "nodes_tls": {"ca": "a", "cert": "b"}}, "must be set together"),
    ],
)
def test_frontend_with_incomplete_tls_settings_is_rejected(values: dict[str, Any], says: str) -> None:
    with pytest.raises(ValueError, match=says):
        FrontendConfig(listen="10.0.0.9:7400", **values)


def test_frontend_with_a_non_loopback_public_url_requires_authentication() -> None:
    local = {"listen": "127.0.0.1:7400", "nodes": ["http://127.0.0.1:7401"]}
    urls = [None, "http://localhost:8080/store", "https://files.example.org", "https://10.0.0.1/store/"]
    assert [FrontendConfig(**local, public_url=url).guarded for url in urls] == [False, False, True, True]
    assert not FrontendConfig(**local, public_url=urls[2], insecure=True).guarded


@pytest.mark.parametrize(
    ("values", "says"),
    [
        ({"public_url": "files.example.org"}, "is not a URL like"),
        ({"public_url": "https://files.example.org/a?b"}, "is not a URL like"),
        ({"public_url": "https://me@files.example.org"}, "is not a URL like"),
        ({"public_url": "https://::1/store"}, "is not a URL like"),
        ({"public_url": "https://files.example.org:port"}, "Port could not be"),
        ({"public_url": "https://files.example.org/v1"}, "cannot begin with /v1"),
        ({"public_url": "https://files.example.org/a/../b"}, "cannot contain '.' or '..'"),
        ({"trusted_proxies": ["proxy.example.org"]}, "proxy.example.org.* use an IP address"),
        ({"trusted_proxies": ["10.0.0.1/8"]}, "10.0.0.1/8 has host bits set"),
    ],
)
def test_invalid_proxy_settings_are_rejected(values: dict[str, Any], says: str) -> None:
    with pytest.raises(ValueError, match=says):
        FrontendConfig(listen="127.0.0.1:7400", nodes=["http://127.0.0.1:7401"], **values)
