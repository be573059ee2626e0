"""A small OpenID Connect issuer on loopback. Unlike a real provider, it issues invalid JWTs and fails on request."""

import base64
import hashlib
import json
import secrets
import ssl
import threading
import time
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self
from urllib.parse import parse_qsl, urlencode, urlsplit

from joserfc import jws
from joserfc.jwk import ECKey, Key

CLIENT_ID = "raftfs"
DISCOVERY = "/.well-known/openid-configuration"
Reply = tuple[int, Any]
"""A status with a JSON value, with bytes, or with the target of a redirect. Bytes that start like a JWT are one."""


def new_key() -> ECKey:
    return ECKey.generate_key("P-256", auto_kid=True)


class _Server(ThreadingHTTPServer):
    request_queue_size = 128  # with the default of 5, a burst of connections waits for retransmissions
    issuer: Issuer


class Issuer:
    """Serves at ``url`` inside a ``with`` block. Its authorization endpoint signs in ``person`` without a form."""

    def __init__(self, *, tls: ssl.SSLContext | None = None, host: str = "127.0.0.1") -> None:
        self._server = _Server((host, 0), _Handler)
        self._server.issuer = self
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"http{'' if tls is None else 's'}://{host}:{self._server.server_port}"
        self.keys: list[Key] = [new_key()]  # all are published, and the last one signs
        self.metadata: dict[str, Any] = {
            "issuer": self.url,
            "jwks_uri": f"{self.url}/keys",
            "authorization_endpoint": f"{self.url}/authorize",
            "token_endpoint": f"{self.url}/token",
            "userinfo_endpoint": f"{self.url}/userinfo",
            "device_authorization_endpoint": f"{self.url}/device",
        }
        self.person: dict[str, Any] = {"sub": "u1", "preferred_username": "editor", "groups": ["staff"]}
        """The claims in the ID tokens of the authorization code flow and the device flow."""
        self.userinfo: dict[str, Any] = {}  # further claims, which only the userinfo endpoint reports
        self.client_secret: str | None = None
        self.client_auth: str | None = None  # the only method that the client is registered for
        self.device_errors: list[str] = []  # the next polls get these errors; then the sign-in is approved
        self.replies: dict[str, Reply] = {}  # by path, replacing the usual ones
        self.requests: list[str] = []  # the path of each request
        self.responding = threading.Event()  # while it is cleared, requests hang
        self.responding.set()
        self._codes: dict[str, Mapping[str, str]] = {}

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.responding.set()
        self._server.shutdown()
        self._server.server_close()

    def provider(self, name: str = "company", **keys: Any) -> dict[str, Any]:
        """Return an entry for ``[[auth.providers]]``."""
        return {"name": name, "issuer": self.url, "client_id": CLIENT_ID, "audiences": [CLIENT_ID], **keys}

    def jwt(self, *, key: Key | None = None, header: Mapping[str, Any] | None = None, **claims: Any) -> str:
        """Return a JWT for ``person`` that is valid for an hour. ``claims`` replace its claims; None omits one."""
        key, now = key or self.keys[-1], int(time.time())
        claims = {"iss": self.url, "aud": CLIENT_ID, "iat": now, "exp": now + 3600, **self.person, **claims}
        protected = {"alg": "ES256", "kid": key.kid, **(header or {})}
        payload = json.dumps(_without_none(claims))
        registry = jws.JWSRegistry(algorithms=[protected["alg"]], strict_check_header=False)
        return jws.serialize_compact(_without_none(protected), payload, key, registry=registry)

    def authorize(self, *, code_verifier: str, redirect_uri: str, nonce: str) -> str:
        """Return an authorization code, as the redirect after a sign-in would."""
        return self._new_code(
            {"code_challenge": _challenge(code_verifier), "redirect_uri": redirect_uri, "nonce": nonce}
        )

    def _new_code(self, request: Mapping[str, str]) -> str:
        self._codes[code := secrets.token_urlsafe()] = request
        return code

    def reply(self, path: str, form: Mapping[str, str], authorization: str) -> Reply:
        self.requests.append(path)
        self.responding.wait()
        if path in self.replies:
            return self.replies[path]
        if path in ("/token", "/device") and not self._is_client(form, authorization):
            return 401, {"error": "invalid_client"}
        match path:
            case "/keys":
                return 200, {"keys": [key.as_dict(private=False) for key in self.keys]}
            case "/authorize":
                result = {"code": self._new_code(form), "state": form["state"], "iss": self.url}
                return 302, f"{form['redirect_uri']}?{urlencode(result)}"
            case "/device":
                return 200, {
                    "device_code": self._new_code(form),
                    "user_code": "WXYZ-1234",
                    "expires_in": 600,
                    "interval": 0.01,
                    "verification_uri": f"{self.url}/approve",
                }
            case "/token":
                return self._redeem(form)
            case "/userinfo" if authorization == "Bearer access":
                return 200, self.person | self.userinfo
        return (200, self.metadata) if path == DISCOVERY else (404, {})

    def _is_client(self, form: Mapping[str, str], authorization: str) -> bool:
        is_basic = authorization.startswith("Basic ")
        if self.client_auth not in (None, "client_secret_basic" if is_basic else "client_secret_post"):
            return False
        if is_basic and "grant_type" in form and "client_id" in form:  # as Okta does
            return False
        if is_basic:
            pair = base64.b64decode(authorization.removeprefix("Basic ")).decode()
            return parse_qsl(pair.replace(":", "=")) == [(CLIENT_ID, self.client_secret)]
        return (form.get("client_id"), form.get("client_secret")) == (CLIENT_ID, self.client_secret)

    def _redeem(self, form: Mapping[str, str]) -> Reply:
        if "device_code" in form and self.device_errors:
            error = self.device_errors.pop(0)
            return 503 if error == "temporarily_unavailable" else 400, {"error": error}
        request = self._codes.pop(form.get("code") or form["device_code"], None)
        presented = (_challenge(form["code_verifier"]), form.get("redirect_uri"))
        if request is None or presented != (request.get("code_challenge"), request.get("redirect_uri")):
            return 400, {"error": "invalid_grant", "error_description": "the code is unknown"}
        return 200, {"id_token": self.jwt(nonce=request.get("nonce")), "access_token": "access", "token_type": "Bearer"}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        issuer: Issuer = self.server.issuer  # type: ignore[attr-defined]
        status, value = issuer.reply(
            url.path, dict(parse_qsl(body or url.query)), self.headers.get("Authorization", "")
        )
        data = value if isinstance(value, bytes) else json.dumps(value).encode()
        content_type = "application/jwt" if data.startswith(b"eyJ") else "application/json"
        try:
            self.send_response(status)
            self.send_header(*(("Location", value) if status == 302 else ("Content-Type", content_type)))
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)
        except OSError:
            pass  # the node has stopped waiting

    do_POST = do_GET

    def log_message(self, *_: Any) -> None:
        pass


def _challenge(verifier: str) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=").decode()


def _without_none(values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}
