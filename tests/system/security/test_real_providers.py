"""Signs in with real identity providers, on a node that runs as its own process."""

import base64
import hashlib
from pathlib import Path
from urllib.parse import parse_qs, urlencode, urlsplit

import pytest

from raftfs import Client, errors
from raftfs.testing import LocalCluster
from tests.support.identity_providers import CLIENT_ID, SCOPES, IdentityProvider, lemonldap, oidc_provider

pytestmark = pytest.mark.cluster

FLOW = {"code_verifier": "v" * 43, "redirect_uri": "http://127.0.0.1:9/callback", "nonce": "n1"}


def authorize(client: Client, name: str, provider: IdentityProvider, user: str) -> str:
    challenge = base64.urlsafe_b64encode(hashlib.sha256(FLOW["code_verifier"].encode()).digest()).rstrip(b"=")
    query = {
        "response_type": "code",
        "client_id": CLIENT_ID,
        "scope": " ".join(SCOPES),
        "nonce": FLOW["nonce"],
        "redirect_uri": FLOW["redirect_uri"],
        "code_challenge": challenge,
        "code_challenge_method": "S256",
    }
    redirect = provider.log_in(f"{client.auth.provider(name).authorization_endpoint}?{urlencode(query)}", user)
    return parse_qs(urlsplit(redirect).query)["code"][0]


def test_all_flows_work_with_real_providers(tmp_path: Path) -> None:
    uris = [FLOW["redirect_uri"]]
    with oidc_provider(tmp_path, uris) as npm, lemonldap(tmp_path, uris) as ldap:
        providers, common = {"npm": npm, "ldap": ldap}, {"client_id": CLIENT_ID, "audiences": [CLIENT_ID]}
        configs = [{"name": name, "issuer": one.issuer, "scopes": SCOPES, **common} for name, one in providers.items()]
        with LocalCluster(1, providers=configs) as cluster, cluster.client() as client:
            for name, provider in providers.items():
                client.admin.bindings.create(name, name, "groups", "staff", ["writer:/team"])
                session = client.auth.login_with_code(name, code := authorize(client, name, provider, "editor"), **FLOW)
                assert (session.person, session.display_name) == (f"{name}:editor", "editor")
                with pytest.raises(errors.SignInFailed, match="rejected the sign-in"):
                    client.auth.login_with_code(name, code, **FLOW)
                with pytest.raises(errors.NoBinding):
                    client.auth.login_with_code(name, authorize(client, name, provider, "outsider"), **FLOW)
            assert client.auth.login_with_jwt(ldap.id_token("operator")).person == "ldap:operator"
            with pytest.raises(errors.SignInFailed, match="does not support the device flow"):
                client.auth.start_device_login("ldap")
            device = client.auth.start_device_login("npm")
            npm.log_in(device.verification_uri_complete or "", "operator")
            approved = device.model_copy(update={"interval_s": 0.01})
            assert client.auth.login_with_device("npm", approved).person == "npm:operator"
