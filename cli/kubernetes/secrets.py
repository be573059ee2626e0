"""Builds the chart's Secrets from a directory that the user keeps, and creates the files that it lacks."""

import base64
import hashlib
import json
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftfs.common.disk.private_files import create_durably
from raftfs.common.net import certificates, tokens
from raftfs.common.redaction import redact
from raftfs.errors import ConfigError

CERTIFICATE_RENEWAL_DAYS: Final = 30  # `raftfs kubernetes secrets` renews a certificate that expires within this time
CHART_MEMBERS_MAX: Final = 5

_TOKENS: Final = ("admin", "backup", "csi", "prometheus", "s3", "webdav")
_GATEWAYS: Final = ("frontend", "s3", "webdav")
_KEY_ID: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,62}")  # what also fits into the name of a Secret's entry


def build_secrets(
    folder: Path,
    release: str,
    namespace: str,
    hosts: Sequence[str],
    s3_keys: Sequence[str],
    on_create: Callable[[Path], None],
    fullname: str | None = None,
) -> dict[str, Any]:
    """Return a Kubernetes List of the Secrets. Raises ConfigError and OSError."""
    default_name = release if "raftfs" in release else f"{release}-raftfs"  # as in the chart's _helpers.tpl
    name = fullname or default_name
    _validate_name(name, "--fullname" if fullname else "--release")
    _validate(namespace, s3_keys)
    names = _certificate_names(name, namespace, [*map(certificates.normalize_name, hosts)])
    for path in folder.glob("*-members.crt"):
        domain = ", ".join(name for name in certificates.read(path)[0].names if name.startswith("*."))
        if domain != names["members"][-1]:
            raise ConfigError(
                f"{folder} belongs to the cluster at {domain}: pass its --release, --namespace and --fullname, or use "
                "another directory for another cluster"
            )
    if is_new_ca := not (folder / "ca.crt").exists():
        on_create(certificates.make_ca(folder))
    for file in [f"{token}.token" for token in _TOKENS] + [f"{key}.secret" for key in s3_keys]:
        if not (path := folder / file).exists():
            secret = redact(tokens.make_token() if path.suffix == ".token" else tokens.make_s3_secret())
            create_durably(path, f"{secret}\n".encode())
            on_create(path)
    credentials = {f"{token}.token": tokens.read_token(f"@{folder / token}.token") for token in _TOKENS}
    credentials |= {path.name: tokens.read_secret_file(path) for path in sorted(folder.glob("*.secret"))}
    # Flux upgrades a release only if its values change, so a HelmRelease takes this entry as a value.
    credentials["checksum"] = "sha256-" + hashlib.sha256(json.dumps(credentials).encode()).hexdigest()
    items = [_secret(release, namespace, release, "Opaque", credentials)]
    for kind, wanted in names.items():
        certificate = _ensure_certificate(folder, f"{name}-{kind}", wanted, is_new_ca, on_create)
        files = {"tls.crt": certificate, "tls.key": certificate.with_suffix(".key"), "ca.crt": folder / "ca.crt"}
        entries = {entry: path.read_text() for entry, path in files.items()}
        items.append(_secret(release, namespace, f"{release}-{kind}-tls", "kubernetes.io/tls", entries))
    return {"apiVersion": "v1", "kind": "List", "items": items}


def _validate_name(name: str, option: str) -> None:
    if not re.fullmatch(r"[a-z]([a-z0-9-]{0,38}[a-z0-9])?", name):
        raise ConfigError(
            f"{option}: {name} must be at most 40 lowercase letters, digits and hyphens, starting with a letter"
        )


def _validate(namespace: str, s3_keys: Sequence[str]) -> None:
    if not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", namespace):
        raise ConfigError(f"--namespace: {namespace!r} must be at most 63 lowercase letters, digits and hyphens")
    for key in s3_keys:
        if not _KEY_ID.fullmatch(key):
            raise ConfigError(
                f"--s3-key: {key!r} must be 1 to 63 letters, digits, '.', '_' or '-'. For an ID with other "
                "punctuation, choose another name here, and refer to its entry with secretKeyRef"
            )


def _certificate_names(name: str, namespace: str, hosts: Sequence[str]) -> dict[str, list[str]]:
    """The members' certificate covers the largest cluster, so that growing needs no new one, and the witness."""
    members = [f"{name}-{number}" for number in range(CHART_MEMBERS_MAX)]
    members.append(f"{name}-witness-0")
    if clashes := set(hosts) & set(members):
        raise ConfigError(f"--host: {min(clashes)} is the ID of a member, and would give the gateways full access")
    names = {"members": [*members, f"*.{name}-members.{namespace}.svc"]}
    for kind in _GATEWAYS:
        services = [f"{name}-{kind}.{namespace}{suffix}" for suffix in ("", ".svc", ".svc.cluster.local")]
        names[kind] = [*services, "localhost", "127.0.0.1", *hosts]
    return names


def _ensure_certificate(
    folder: Path, subject: str, names: Sequence[str], is_new_ca: bool, on_create: Callable[[Path], None]
) -> Path:
    """Issue a certificate unless one exists that has the names and does not expire soon. Earlier names are kept."""
    path = folder / f"{subject}.crt"
    if path.exists():
        present = certificates.read(path)[0]
        is_current = not is_new_ca and present.days_left() > CERTIFICATE_RENEWAL_DAYS
        if is_current and set(names) <= set(present.names):
            return path
        names = [*present.names, *names]
    on_create(certificates.issue(folder, subject, hosts=names, replace=True))
    return path


def _secret(release: str, namespace: str, name: str, kind: str, entries: Mapping[str, str]) -> dict[str, Any]:
    labels = {"app.kubernetes.io/name": "raftfs", "app.kubernetes.io/instance": release}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
        "type": kind,
        "data": {entry: base64.b64encode(text.encode()).decode() for entry, text in entries.items()},
    }
