"""Starts real OpenID Connect providers on loopback: npm's oidc-provider, and LemonLDAP::NG over OpenLDAP.

Both know the public client ``CLIENT_ID``, which must use PKCE, and the users in ``GROUPS``. A user's ``sub`` and
``preferred_username`` are their name.
"""

import base64
import hashlib
import json
import os
import secrets
import shutil
import socket
import subprocess
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import parse_qs, urlencode, urljoin, urlsplit

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from raftfs.config import PeerTLS
from raftfs.testing.ports import HOST, free_ports
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

CLIENT_ID = "raftfs"
SCOPES = ("openid", "profile", "groups")
GROUPS = {"editor": ["staff"], "viewer": ["guests"], "operator": ["staff", "admins"], "outsider": []}
PASSWORD = "password-of-all-users"

_OWN_REDIRECT_URI = f"http://{HOST}/unused"
_NODE_MODULES = ROOT / os.environ.get("RAFTFS_VENV", ".venv") / "clients/oidc/node_modules"  # also under tox
_PORTAL = Path("/usr/share/lemonldap-ng/portal")
_PAGES_MAX = 20
_TIMEOUT_S = 60


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_: Any) -> None:
        return None


def _new_user_agent() -> urllib.request.OpenerDirector:
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(), _NoRedirects()
    agent = urllib.request.build_opener(*handlers)
    agent.addheaders = [("Accept", "text/html")]
    return agent


class _Form(HTMLParser):
    """The form of a page, filled in for a user. ``action`` is None if the page has no form."""

    def __init__(self, page: str, user: str) -> None:
        super().__init__()
        self.action: str | None = None
        self.fields: dict[str, str] = {}
        self._typed = {"login": user, "user": user, "password": PASSWORD}
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = {name: value or "" for name, value in attrs}
        if tag == "form" and self.action is None:
            self.action = attributes.get("action", "")
        elif tag == "input" and (name := attributes.get("name")):
            self.fields[name] = self._typed.get(name, attributes.get("value", ""))


@dataclass(frozen=True)
class IdentityProvider:
    issuer: str

    def log_in(self, url: str, user: str) -> str:
        """Open an authorization URL, or the complete verification URL of the device flow, and submit all forms as
        ``user``. Return the URL to which the provider redirects, without requesting it, or else that of its last page.
        """
        agent, body = _new_user_agent(), None
        for _ in range(_PAGES_MAX):
            if urlsplit(url).netloc != urlsplit(self.issuer).netloc:
                return url
            try:
                with agent.open(url, body, _TIMEOUT_S) as response:
                    form = _Form(response.read().decode(), user)
            except HTTPError as response:
                with response:
                    if "Location" not in response.headers:
                        raise AssertionError(f"{url}: {response.code} {response.read()[-1000:]!r}") from None
                    url, body = urljoin(url, response.headers["Location"]), None
                continue
            if form.action is None:
                return url
            url, body = urljoin(url, form.action), urlencode(form.fields).encode()
        raise AssertionError(f"{user} cannot log in at {url}")

    def id_token(self, user: str) -> str:
        """Return a new ID token. That of oidc-provider has no groups, which it reports only at ``userinfo``."""
        endpoints = self._fetch_json(urljoin(self.issuer, ".well-known/openid-configuration"))
        verifier = secrets.token_urlsafe(32)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).decode().rstrip("=")
        client = {"client_id": CLIENT_ID, "redirect_uri": _OWN_REDIRECT_URI}
        query = {"response_type": "code", "scope": " ".join(SCOPES), "code_challenge_method": "S256"}
        url = f"{endpoints['authorization_endpoint']}?{urlencode(client | query | {'code_challenge': challenge})}"
        (code,) = parse_qs(urlsplit(self.log_in(url, user)).query)["code"]
        grant = {"grant_type": "authorization_code", "code": code, "code_verifier": verifier}
        return str(self._fetch_json(endpoints["token_endpoint"], urlencode(client | grant).encode())["id_token"])

    @staticmethod
    def _fetch_json(url: str, body: bytes | None = None) -> Any:
        request = urllib.request.Request(url, body, {"Accept": "application/json"})
        with _new_user_agent().open(request, timeout=_TIMEOUT_S) as response:
            return json.load(response)


@contextmanager
def _serving(command: Sequence[str | Path], port: int, log: Path, environment: Mapping[str, str]) -> Iterator[None]:
    def is_listening() -> bool:
        assert process.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    environment = {"PATH": os.environ["PATH"], **environment}
    with log.open("w") as output, subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process:
        try:
            wait_until(f"{command[0]} to start", is_listening)
            yield
        finally:
            process.terminate()  # not SIGKILL, as Starman has to stop its workers


@contextmanager
def oidc_provider(
    directory: Path, redirect_uris: Sequence[str] = (), port: int | None = None, tls: PeerTLS | None = None
) -> Iterator[IdentityProvider]:
    """Run oidc-provider. It offers the device flow, and ignores the port of a redirect URI on loopback. With ``tls``,
    it serves HTTPS under the name localhost, which for a browser is another site than the cluster's address."""
    if shutil.which("node") is None or not (_NODE_MODULES / "oidc-provider").exists():
        skip_unsupported("oidc-provider is not installed: run scripts/clients.sh --sign-in, which needs npm")
    port = port or free_ports(1)[0]
    issuer = f"https://localhost:{port}" if tls else f"http://{HOST}:{port}"
    uris = [_OWN_REDIRECT_URI, *redirect_uris]
    settings = {"issuer": issuer, "clientId": CLIENT_ID, "redirectUris": uris, "groups": GROUPS, "host": HOST}
    if tls:
        settings["tls"] = {"cert": str(tls.cert), "key": str(tls.key)}
    command = ["node", Path(__file__).with_name("oidc_provider.cjs"), json.dumps(settings)]
    with _serving(command, port, directory / "oidc-provider.log", {"NODE_PATH": str(_NODE_MODULES)}):
        yield IdentityProvider(issuer)


@contextmanager
def lemonldap(
    directory: Path, redirect_uris: Sequence[str] = (), port: int | None = None
) -> Iterator[IdentityProvider]:
    """Run LemonLDAP::NG. Its issuer ends with a slash, it has no device flow, and redirect URIs must match exactly."""
    if not (_PORTAL.exists() and shutil.which("slapd") and shutil.which("starman")):
        skip_unsupported("LemonLDAP::NG and OpenLDAP are not installed: run scripts/packages.sh")
    ldap_port, spare_port = free_ports(2)
    port = port or spare_port
    issuer, ldap_url = f"http://{HOST}:{port}/", f"ldap://{HOST}:{ldap_port}"
    slapd = ["slapd", "-d", "0", "-h", ldap_url, "-f", _create_ldap_directory(directory / "ldap")]
    settings = _configure_portal(directory / "portal", issuer, ldap_url, [_OWN_REDIRECT_URI, *redirect_uris])
    portal = [
        "plackup",
        "--env",
        "deployment",
        "--listen",
        f"{HOST}:{port}",
        "--server",
        "Starman",
        "--workers",
        "4",
        "--disable-keepalive",  # a browser opens several connections
        "-e",
        f"enable 'Static', path => qr(^/static/), root => '{_PORTAL}/htdocs';"
        "enable 'Static', path => qr(^/javascript/), root => '/usr/share'",
        _PORTAL / "htdocs" / "index.psgi",
    ]
    with (
        _serving(slapd, ldap_port, directory / "slapd.log", {}),
        _serving(portal, port, directory / "lemonldap.log", {"LLNG_DEFAULTCONFFILE": str(settings)}),
    ):
        yield IdentityProvider(issuer)


def _create_ldap_directory(directory: Path) -> Path:
    """Create an OpenLDAP database with the users and groups, and return the path of its configuration."""
    directory.mkdir(parents=True)
    settings = directory / "slapd.conf"
    schemas = "".join(f"include /etc/ldap/schema/{name}.schema\n" for name in ("core", "cosine", "inetorgperson"))
    settings.write_text(
        f"{schemas}modulepath /usr/lib/ldap\nmoduleload back_mdb\ndatabase mdb\nsuffix o=test\ndirectory {directory}\n"
    )
    entries = ["dn: o=test\nobjectClass: organization\n"]
    entries += [
        f"dn: uid={user},o=test\nobjectClass: inetOrgPerson\ncn: {user}\nsn: {user}\nuserPassword: {PASSWORD}\n"
        for user in GROUPS
    ]
    for group in {group for groups in GROUPS.values() for group in groups}:
        members = "".join(f"member: uid={user},o=test\n" for user in GROUPS if group in GROUPS[user])
        entries.append(f"dn: cn={group},o=test\nobjectClass: groupOfNames\n{members}")
    subprocess.run(["slapadd", "-f", settings], input="\n".join(entries), text=True, check=True)
    return settings


def _configure_portal(directory: Path, issuer: str, ldap_url: str, redirect_uris: Sequence[str]) -> Path:
    """Write the configuration of LemonLDAP::NG, and return the path of its main file."""
    (directory / "sessions").mkdir(parents=True)
    key = rsa.generate_private_key(65537, 2048)
    private_key = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    public_key = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    sessions = dict.fromkeys(("Directory", "LockDirectory"), str(directory / "sessions"))
    sessions["generateModule"] = "Lemonldap::NG::Common::Apache::Session::Generate::SHA256"
    client = {
        "ClientID": CLIENT_ID,
        "Public": 1,
        "RequirePKCE": 1,
        "RedirectUris": " ".join(redirect_uris),
        "BypassConsent": 1,
        "IDTokenSignAlg": "RS256",
        "IDTokenForceClaims": 1,
    }
    configuration = {
        "cfgNum": 1,
        "cfgDate": 1,
        "cfgVersion": "2.16.1",
        "key": secrets.token_hex(8),
        "whatToTrace": "uid",
        "portal": issuer,
        "domain": HOST,
        "cookieName": "lemonldap",
        "securedCookie": 0,
        "locationRules": {},
        "globalStorage": "Apache::Session::File",
        "globalStorageOptions": sessions,
        "localSessionStorage": "",
        "persistentStorage": "Apache::Session::File",
        "persistentStorageOptions": sessions,
        "authentication": "LDAP",
        "userDB": "Same",
        "passwordDB": "Null",
        "registerDB": "Null",
        "ldapServer": ldap_url,
        "ldapBase": "o=test",
        "ldapGroupBase": "o=test",
        "ldapExportedVars": {"uid": "uid"},
        "managerDn": "",
        "managerPassword": "",
        "captcha": "::Plugins::Status",  # any plugin will do, as captchas are off; the default needs ImageMagick
        "issuerDBOpenIDConnectActivation": 1,
        "oidcServiceAllowAuthorizationCodeFlow": 1,
        "oidcServiceIgnoreScopeForClaims": 1,
        "oidcServiceKeyIdSig": "signing",
        "oidcServicePrivateKeySig": private_key.decode(),
        "oidcServicePublicKeySig": public_key.decode(),
        "oidcRPMetaDataOptions": {CLIENT_ID: {f"oidcRPMetaDataOptions{name}": client[name] for name in client}},
        "oidcRPMetaDataExportedVars": {CLIENT_ID: {"groups": "groups;string;always", "preferred_username": "uid"}},
    }
    (directory / "lmConf-1.json").write_text(json.dumps(configuration))
    settings = directory / "lemonldap-ng.ini"
    settings.write_text(
        "[all]\nlogger = Lemonldap::NG::Common::Logger::Std\nlogLevel = notice\n"
        f"[configuration]\ntype = File\ndirName = {directory}\n"
        f"[portal]\nlanguages = en\nstaticPrefix = /static\ntemplateDir = {_PORTAL / 'templates'}\n"
    )
    return settings
