"""A node's client for an identity provider: JWT verification, key rotation, and providers that misbehave."""

import asyncio
import base64
import json
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme
from joserfc.jwk import OctKey, OKPKey, RSAKey

from raftfs import errors, limits
from raftfs.config import ProviderConfig
from raftfs.models.sign_in import AuthorizationCode
from raftfs.server.service.sign_in.claims import Claims, claim_values
from raftfs.server.service.sign_in.provider import (
    PROVIDER_CACHE_S,
    PROVIDER_RELOAD_S_MIN,
    PROVIDER_REQUESTS_PER_S_MAX,
    PROVIDER_RETRY_S,
    PROVIDER_STALE_S_MAX,
    IdentityProvider,
)
from raftfs.server.service.sign_in.rejections import REJECTED_CLAIMS_BYTES_MAX, summarize_claims
from raftfs.server.service.sign_in.verification import Jwt
from tests.support.issuer import CLIENT_ID, DISCOVERY, Issuer, new_key

FLOW = {"code_verifier": "v" * 43, "redirect_uri": "http://127.0.0.1/callback", "nonce": "n1"}


class Node:
    """One node's view of the issuer. The test advances ``now_s``, which times the cache and the rate limit."""

    def __init__(self, issuer: Issuer, /, **keys: Any) -> None:
        self.issuer, self.now_s = issuer, 0.0
        config = ProviderConfig(**issuer.provider(**keys))
        self.provider = IdentityProvider(config, lambda: self.now_s, lambda: int(time.time() * 1000))

    async def verify(self, jwt: str | None = None) -> Claims:
        return await self.provider.verify(Jwt(jwt or self.issuer.jwt()), [CLIENT_ID])

    async def redeem(self, **changed: str) -> tuple[Claims, str]:
        return await self.provider.redeem(AuthorizationCode(code=self.issuer.authorize(**FLOW), **FLOW | changed))


@pytest.fixture
def issuer() -> Iterator[Issuer]:
    with Issuer() as issuer:
        yield issuer


def encode(*parts: Any) -> str:
    return ".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=").decode() for part in parts)


async def test_each_invalid_jwt_gets_its_own_error(issuer: Issuer) -> None:
    node, foreign, secret = Node(issuer), new_key(), OctKey.generate_key(256, auto_kid=True)
    issuer.replies["/keys"] = (
        200,
        {"keys": [7, {"kty": "new"}, secret.as_dict(), issuer.keys[0].as_dict(private=False)]},
    )
    header, _, signature = issuer.jwt().split(".")
    claims = await node.verify(issuer.jwt(aud=["other", CLIENT_ID], nbf=time.time() + 30))
    for jwt, message in [
        (issuer.jwt(iss=issuer.url + "/"), "issuer is 'http.*/', but"),
        (issuer.jwt(aud="other"), "audience is 'other', but must be 'raftfs'"),
        (issuer.jwt(aud=None), "audience is missing"),
        (issuer.jwt(aud=[[CLIENT_ID], {}]), "audience"),
        (issuer.jwt(exp=time.time() - 1), "expired"),
        (issuer.jwt(exp=None), "exp is required"),
        (issuer.jwt(exp="never"), "exp is required"),
        (issuer.jwt(nbf=time.time() + 3000), "becomes valid only in"),
        (issuer.jwt(header={"typ": "logout+jwt"}), "reports an event"),
        (issuer.jwt(events={"http://schemas.openid.net/event/backchannel-logout": {}}), "reports an event"),
        (issuer.jwt(sub=None), "subject"),
        (issuer.jwt(sub="a\nb"), "subject"),
        (issuer.jwt(key=secret, header={"alg": "HS256"}), "algorithm 'HS256' is not accepted"),
        (encode({"alg": "none"}, claims) + ".", "algorithm 'none' is not accepted"),
        (issuer.jwt(key=foreign, header={"kid": None, "jwk": foreign.as_dict(private=False)}), "signature"),
        (issuer.jwt(key=foreign, header={"kid": issuer.keys[0].kid, "jku": f"{issuer.url}/own"}), "signature"),
        (f"{header}.{encode({**claims, 'sub': 'u2'})}.{signature}", "signature"),
        (encode({"alg": "ES256", "kid": [], "crit": 1}, claims, 0), "signature"),
        (encode(["alg"], claims, 0), "not a signed JWT"),
        (encode({"alg": "ES256"}, [], 0), "not a signed JWT"),
        ("raftfs_é", "not a signed JWT"),
    ]:
        with pytest.raises(errors.InvalidJwt, match=message):
            await node.verify(jwt)
    assert set(issuer.requests) == {DISCOVERY, "/keys"}


@pytest.mark.filterwarnings("ignore::joserfc.errors.SecurityWarning")
async def test_common_algorithms_are_accepted_but_not_with_short_keys(issuer: Issuer) -> None:
    rsa, short, edwards = RSAKey.generate_key(2048), RSAKey.generate_key(1024), OKPKey.generate_key("Ed25519")
    issuer.keys += [rsa, short, edwards]
    node = Node(issuer)
    for key, algorithm in ((rsa, "RS256"), (rsa, "PS256"), (edwards, "EdDSA")):
        await node.verify(issuer.jwt(key=key, header={"alg": algorithm, "x5c": ["a" * 2000], "custom": 1}))
    with pytest.raises(errors.InvalidJwt, match="signature"):
        await node.verify(issuer.jwt(key=short, header={"alg": "RS256"}))


async def test_keys_are_rotated_and_reloads_are_rate_limited(issuer: Issuer) -> None:
    node, old = Node(issuer), issuer.jwt()
    await asyncio.gather(*(node.verify() for _ in range(5)))
    issuer.keys.append(new_key())
    await asyncio.gather(*(node.verify() for _ in range(5)))
    issuer.keys.append(new_key())
    with pytest.raises(errors.InvalidJwt, match="signature"):
        await node.verify()
    assert issuer.requests == [DISCOVERY, "/keys"] * 2
    node.now_s += PROVIDER_RELOAD_S_MIN
    await node.verify()
    del issuer.keys[0]
    node.now_s += PROVIDER_CACHE_S
    with pytest.raises(errors.InvalidJwt, match="signature"):
        await node.verify(old)


async def test_cached_keys_bridge_an_outage_for_a_limited_time(issuer: Issuer) -> None:
    node = Node(issuer)
    await node.verify()
    issuer.replies[DISCOVERY], node.now_s = (503, {}), PROVIDER_CACHE_S
    for _ in range(3):
        await node.verify()
    for failing in (node.provider.discover(allow_stale=False), node.verify(issuer.jwt(key=new_key()))):
        with pytest.raises(errors.ProviderUnavailable, match="status 503"):
            await failing
    assert issuer.requests.count(DISCOVERY) == 2
    node.now_s = PROVIDER_STALE_S_MAX
    with pytest.raises(errors.ProviderUnavailable, match="status 503"):
        await node.verify()
    issuer.replies.clear()
    node.now_s += PROVIDER_RETRY_S
    await node.verify()


async def test_invalid_responses_make_the_provider_unavailable(issuer: Issuer) -> None:
    metadata, node = issuer.metadata, Node(issuer)
    for path, reply, message in [
        (DISCOVERY, (200, b"<html>"), "is invalid"),
        (DISCOVERY, (200, b" " * (limits.PROVIDER_RESPONSE_BYTES_MAX + 1)), "larger than"),
        (DISCOVERY, (302, f"{issuer.url}/moved"), "status 302"),
        (DISCOVERY, (200, metadata | {"issuer": issuer.url + "/"}), "reports the issuer"),
        (DISCOVERY, (200, metadata | {"authorization_endpoint": "javascript:alert(1)"}), "not an https:// URL"),
        (DISCOVERY, (200, metadata | {"authorization_endpoint": "http://login.invalid"}), "not an https:// URL"),
        (DISCOVERY, (200, metadata | {"authorization_endpoint": "http://["}), "not an https:// URL"),
        (DISCOVERY, (200, {"issuer": issuer.url}), "set keys_file"),
        ("/keys", (200, {"keys": []}), "no usable public key"),
        ("/token", (200, {"access_token": "access"}), "id_token"),
        ("/token", (400, b"Bad Request"), "status 400"),
    ]:
        issuer.replies, node.now_s = {path: reply}, node.now_s + PROVIDER_RETRY_S
        with pytest.raises(errors.ProviderUnavailable, match=message):
            await node.redeem()
    assert "/moved" not in issuer.requests


async def test_userinfo_adds_claims_but_never_overrides_signed_ones(issuer: Issuer) -> None:
    node = Node(issuer)
    issuer.userinfo = {"groups": ["admins"], "department": "sales"}
    claims = await node.provider.add_userinfo(*await node.redeem())
    assert (claims["groups"], claims["department"]) == (["staff"], "sales")


async def test_userinfo_fills_empty_lists_and_partial_objects(issuer: Issuer) -> None:
    issuer.person |= {"groups": [], "access": {"level": "low"}}
    issuer.userinfo = {"groups": ["staff"], "access": {"level": "high", "roles": ["storage"]}}
    node = Node(issuer)
    claims = await node.provider.add_userinfo(*await node.redeem())
    assert (claims["groups"], claims["access"]) == (["staff"], {"level": "low", "roles": ["storage"]})


async def test_signed_userinfo_is_verified(issuer: Issuer) -> None:
    node = Node(issuer)
    redeemed = await node.redeem()
    issuer.replies["/userinfo"] = 200, issuer.jwt(department="sales", exp=None).encode()
    assert (await node.provider.add_userinfo(*redeemed))["department"] == "sales"
    for jwt in (issuer.jwt(key=new_key()), issuer.jwt(aud="other"), issuer.jwt(iss="https://other.invalid")):
        issuer.replies["/userinfo"] = 200, jwt.encode()
        with pytest.raises(errors.InvalidJwt, match="signed userinfo"):
            await node.provider.add_userinfo(*redeemed)


async def test_jwt_may_be_large_or_end_with_a_newline(issuer: Issuer) -> None:
    node = Node(issuer)
    await node.verify(issuer.jwt() + "\n")
    issuer.person["picture"] = "x" * 110_000
    await node.redeem()


@pytest.mark.parametrize(
    ("registered", "configured", "requests"),
    [
        ("client_secret_basic", "auto", 1),
        ("client_secret_basic", "client_secret_basic", 1),
        ("client_secret_post", "auto", 2),
        ("client_secret_post", "client_secret_post", 1),
        ("client_secret_post", "client_secret_basic", None),
    ],
)
async def test_client_authenticates_as_configured(
    issuer: Issuer, tmp_path: Path, registered: str, configured: str, requests: int | None
) -> None:
    issuer.client_secret = "secret"
    issuer.client_auth = registered
    (tmp_path / "secret").write_text("secret")
    node = Node(issuer, client_secret_file=tmp_path / "secret", client_auth=configured)
    if requests is None:
        with pytest.raises(errors.SignInFailed, match="client_auth"):
            await node.redeem()
        return
    await node.redeem()
    assert issuer.requests.count("/token") == requests
    await node.provider.redeem((await node.provider.start_device_flow()).device_code)


async def test_device_flow_can_be_turned_off_or_limited(issuer: Issuer) -> None:
    with pytest.raises(errors.SignInFailed, match="turned off"):
        await Node(issuer, device_flow=False).provider.start_device_flow()
    issuer.replies["/device"] = 429, {"error": "slow_down"}
    with pytest.raises(errors.SignInFailed, match="no more device flows"):
        await Node(issuer).provider.start_device_flow()


async def test_code_works_only_for_its_own_flow(issuer: Issuer) -> None:
    node = Node(issuer)
    with pytest.raises(errors.InvalidJwt, match="nonce"):
        await node.redeem(nonce="n2")
    with pytest.raises(errors.SignInFailed, match="invalid_grant"):
        await node.redeem(code_verifier="w" * 43)
    issuer.userinfo = {"sub": "u2"}
    with pytest.raises(errors.SignInFailed, match="another subject"):
        await node.provider.add_userinfo(*await node.redeem())
    issuer.person["azp"] = "other"
    with pytest.raises(errors.InvalidJwt, match="issued to the client 'other'"):
        await node.redeem()


async def test_requests_to_the_provider_are_rate_limited(issuer: Issuer) -> None:
    node = Node(issuer)
    for _ in range(PROVIDER_REQUESTS_PER_S_MAX):
        await node.provider.start_device_flow()
    with pytest.raises(errors.TooManyRequests):
        await node.redeem()
    assert "/token" not in issuer.requests


@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
async def test_client_secret_is_read_from_its_file(issuer: Issuer, tmp_path: Path, method: str) -> None:
    issuer.client_secret, issuer.metadata["token_endpoint_auth_methods_supported"] = "a+b:c%d", [method]
    node = Node(issuer, client_secret_file=tmp_path / "secret")
    for error, message, secret in (
        (errors.ProviderUnavailable, "cannot use client_secret_file", "outdated"),
        (errors.SignInFailed, "'invalid_client': check client_id", issuer.client_secret),
    ):
        with pytest.raises(error, match=message):
            await node.redeem()
        (tmp_path / "secret").write_text(secret + "\n")
        node.now_s += PROVIDER_CACHE_S
    await node.redeem()


async def test_issuer_for_workloads_needs_only_keys(issuer: Issuer, tmp_path: Path) -> None:
    issuer.metadata = {"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys", "authorization_endpoint": "urn:none"}
    await Node(issuer, client_id=None).verify()
    node = Node(issuer, client_id=None, issuer="kubernetes/serviceaccount", keys_file=tmp_path / "keys.json")
    for _ in range(2):
        issuer.keys, issuer.requests = [new_key()], []
        (tmp_path / "keys.json").write_text(json.dumps({"keys": [issuer.keys[0].as_dict(private=False)]}))
        await node.verify(issuer.jwt(iss="kubernetes/serviceaccount"))
        assert issuer.requests == []


async def test_private_ca_and_proxy_are_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.cert_pem.write_to_path(ca := tmp_path / "ca.crt")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with Issuer(tls=tls) as issuer, Issuer() as proxy:
        with pytest.raises(errors.ProviderUnavailable, match="is not trusted"):
            await Node(issuer).verify()
        await Node(issuer, ca=ca).verify()
        monkeypatch.setenv("no_proxy", "none.invalid")
        monkeypatch.setenv("https_proxy", proxy.url.replace("//", "//user:hidden@"))
        with pytest.raises(errors.ProviderUnavailable, match="CONNECT") as raised:  # the stand-in lacks this method
            await Node(issuer, ca=ca).verify()
        assert "hidden" not in raised.value.detail


async def test_closed_port_makes_the_provider_unavailable(issuer: Issuer) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        issuer.url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(errors.ProviderUnavailable, match="company is unavailable: the request to"):
            await Node(issuer).verify()


def test_claims_may_be_lists_strings_or_nested() -> None:
    claims = {"a": "x y", "b": ["x", 7, ["y"]], "c.d": {"e": {"f": True}}, "https://example.org/g": ["x"]}
    names = ("a", "b", "c.d", "c.d.e.f", "https://example.org/g", "a.x")
    assert [list(claim_values(claims, name)) for name in names] == [["x y"], ["x", "7"], ["e"], ["true"], ["x"], []]


def test_only_keys_that_are_set_count_as_roles() -> None:
    roles = {"storage": {"4711": "example.org"}, "editor": True, "admin": False, "owner": "false", "guest": {}}
    assert list(claim_values({"roles": roles}, "roles")) == ["storage", "editor"]


def test_summary_of_claims_is_bounded_and_keeps_those_of_bindings() -> None:
    claims = {"many": [f"{number:0100}" for number in range(1000)], "access": {"roles": ["a"]}, "nonce": "n1"}
    summary, is_truncated = summarize_claims(claims, {"access.roles"})
    assert is_truncated
    assert list(summary) == ["access.roles", "many"]
    assert sum(map(len, summary["many"])) < REJECTED_CLAIMS_BYTES_MAX


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"issuer": "http://login.example.org"}, "must be an https:// URL"),
        ({"issuer": f"https://login.example.org{DISCOVERY}"}, "must end before"),
        ({"client_id": None}, "requires client_id"),
        ({"scopes": ["groups"]}, "openid"),
        ({"client_auth": "client_secret_post"}, "requires client_secret_file"),
        ({"client_secret": "text"}, "client_secret"),
    ],
)
def test_invalid_configuration_is_rejected(keys: dict[str, Any], message: str) -> None:
    valid = {"name": "company", "issuer": "https://login.example.org", "client_id": CLIENT_ID}
    with pytest.raises(errors.ConfigError, match=message):
        ProviderConfig.from_keys(valid | keys, errors.ConfigError)
