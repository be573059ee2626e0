"""Manages the controller's directory of secrets: the CA, certificates, tokens, and the key for backups.

Must never happen: a host's CA or token is overwritten because this controller lacks it or has an older one. A secret on
a host may differ from the controller's only if the file ``retired`` lists it, or if the administrator names it.

Must never happen either: a revoked token or key regains access. The cluster keeps no record of revocations, so a
credential that it rejects is registered only if it is known to be unused. Any other is replaced; see ``Registrar``.

``state`` is one of:

- ``compared``: fail unless the directory suits ``hosts``. Changes nothing.
- ``issued``: create what ``hosts`` need, after the ``step`` of a CA rotation, if any. Returns the ``written`` names,
  and those of them that are ``unused``.
- ``registered``: have the cluster accept the services of ``hosts``. Runs on a member. Returns the ``written`` names,
  and the ``subjects`` by which the cluster knows the services.
- ``installed``: copy the files of ``host`` to it. Returns the changed ``paths``.

A host is the value of ``raftfs_tls_needs`` (roles/raftfs_tls/vars/main.yml).
"""

from __future__ import annotations

import hashlib
import os
import re
import secrets
import shlex
import shutil
import ssl
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from ansible import constants
from ansible.errors import AnsibleActionFail, AnsibleError
from ansible.parsing.vault import VaultLib, is_encrypted
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display
from cryptography import x509
from cryptography.hazmat.primitives import serialization

CA = "ca.crt"
NEXT_CA = "next/ca.crt"
PREVIOUS_CA = "previous/ca.crt"
RETIRED = "retired"
REGISTERED = "registered"
BACKUP_KEY = "backup_secrets.key"
BACKUP_RECIPIENTS = "backup_secrets.pub"
GATEWAYS = ("s3", "webdav")
SERVERS = ("node", "frontend", *GATEWAYS)
CLIENTS = ("backup", "replicator", "mount")
"""The services that authenticate with their certificates."""
_GRANTS = {
    "backup": "reader:/",
    "replicator": "admin:/",  # makes its site a standby
    "s3": "admin:/",  # reads the secrets of S3 keys
    "webdav": "reader:/",  # reads all locks
}
_SUFFIX_DIGITS = 8
_SUBJECT_LENGTH_MAX = 63
_STOLEN_PAGE = "docs/operations/security.md#compromised-credentials"
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)
_HANDSHAKE_ROUNDS = 4

Host = Mapping[str, Any]
Part = Mapping[str, Any]
"""One certificate of a host."""


class Conflict(NamedTuple):
    """A secret on a host that the controller's file ``name`` would overwrite."""

    name: str
    host: str
    digests: Sequence[str]


class Service(NamedTuple):
    """A client of the cluster. It authenticates with the certificate ``part``, or else with a token."""

    name: str
    grants: list[str]
    host: Host
    part: Part | None = None

    @property
    def file(self) -> str:
        return f"{self.name}.crt" if self.part else f"{self.name}.token"


class Directory:
    """The files. If one is encrypted with Ansible Vault, so are new keys and tokens."""

    def __init__(self, path: Path, vault: VaultLib) -> None:
        self.path = path
        self._vault = vault

    def read(self, name: str) -> str:
        """Return the decrypted text of a file, or "" if it does not exist."""
        try:
            data = (self.path / name).read_bytes()
        except FileNotFoundError:
            return ""
        try:
            return (self._vault.decrypt(data) if is_encrypted(data) else data).decode()
        except AnsibleError as error:
            raise AnsibleActionFail(f"Cannot decrypt {self.path / name}. Pass its vault password. {error}") from None

    def write(self, name: str, text: str) -> None:
        """Replace a file atomically and durably."""
        if not self.path.exists():
            self.path.mkdir(mode=0o700, parents=True)
            self.hide_from_git()
        path = self.path / name
        path.parent.mkdir(mode=0o700, exist_ok=True)
        is_secret = path.suffix in (".key", ".token")
        with tempfile.NamedTemporaryFile(dir=path.parent, prefix=".", delete=False) as file:
            file.write(self._encrypt(text) if is_secret else text.encode())
            file.flush()
            os.fchmod(file.fileno(), 0o600 if is_secret else 0o644)
            os.fsync(file.fileno())
        os.replace(file.name, path)
        parent = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(parent)
        finally:
            os.close(parent)

    def extend(self, name: str, entries: Sequence[str]) -> None:
        """Add entries to a file that has one per line."""
        present = set(self.read(name).split())
        if not present.issuperset(entries):
            self.write(name, "".join(f"{entry}\n" for entry in sorted(present.union(entries))))

    def token_digest(self, name: str) -> str:
        return hashlib.sha256(self.read(name).strip().encode()).hexdigest()

    def hide_from_git(self) -> None:
        """A rule in the site's own .gitignore would stop matching if the directory is renamed."""
        if os.access(self.path, os.W_OK) and not (self.path / ".gitignore").exists():
            self.write(".gitignore", "*\n")

    def trusted(self) -> str:
        """Return the CAs that hosts trust. The one that issues certificates is first."""
        texts = [self.read(name).rstrip() for name in (CA, NEXT_CA, PREVIOUS_CA)]
        return "".join(f"{text}\n" for text in texts if text)

    def _encrypt(self, text: str) -> bytes:
        for path in (*self.path.glob("*.key"), *self.path.glob("*.token")):
            if is_encrypted(data := path.read_bytes()):
                _, vault_id, secret = self._vault.decrypt_and_get_vault_id(data)
                return self._vault.encrypt(text, secret, vault_id)
        return text.encode()


class Comparison:
    """Compares the directory with what the hosts have."""

    def __init__(self, directory: Directory, given: Mapping[str, Any]) -> None:
        self._directory = directory
        self._given = given
        self._retired = set(directory.read(RETIRED).split())

    def problems(self) -> list[str]:
        path = self._directory.path
        if path.name == ".pki":
            for name in (CA, NEXT_CA):
                misplaced = path.with_name("pki") / name
                if misplaced.exists() and not (path / name).exists():
                    return [f"{misplaced} would be ignored, because {path} exists. Keep all secrets in one directory."]
        hosts_by_name: dict[str, list[str]] = {}
        for conflict in self.conflicts():
            if not {"all", conflict.name} & set(self._given["replace"]):
                hosts_by_name.setdefault(conflict.name, []).append(conflict.host)
        problems = [self._describe(name, ", ".join(hosts)) for name, hosts in hosts_by_name.items()]
        if problems:
            advice = (
                "Get the current secrets from whoever ran the playbooks last, or set raftfs_tls_dir. Only if they are "
                f"lost, or to rotate them, run site.yml with -e raftfs_replace_secrets={','.join(hosts_by_name)}. "
                "That locks out the clients that use the old ones (docs/operations/ansible.md#secrets)."
            )
            return [*problems, advice]
        if not self._directory.read(CA) and not self._given["has_members"]:
            return [f"{path / CA} is missing. Get the cluster's secrets, or set raftfs_tls_dir."]
        problems = list(self._ineffective_replacements())
        if not self._given["make"]:
            for host in self._given["hosts"]:
                for part in host["parts"]:
                    if reason := _why_unusable(self._directory, host, part):
                        problems.append(f"{path / part['name']}.crt cannot be used: {reason}. Replace it.")
        return problems

    def conflicts(self) -> Iterator[Conflict]:
        for host in self._given["hosts"]:
            trusted = _fingerprints(host["installed"].get(CA, ""))
            if not self._accepts_cas(trusted):
                yield Conflict(CA, host["name"], trusted)
            for name, digests in _tokens(host).items():
                if digests and self._token_digest(name) not in digests and not self._retired.issuperset(digests):
                    yield Conflict(name, host["name"], digests)
            for part in host["parts"]:
                # With the playbooks' own CA, such a certificate is issued anew.
                if not self._given["make"] and _is_superseded(self._directory, host, part):
                    yield Conflict(f"{part['name']}.crt", host["name"], [])

    def replaceable(self) -> dict[str, bool]:
        """Return the files that raftfs_replace_secrets can name, each with whether this run would change it."""
        in_use: dict[str, set[str]] = {CA: set()}
        for host in self._given["hosts"]:
            in_use[CA].update(_fingerprints(host["installed"].get(CA, "")))
            for name, digests in _tokens(host).items():
                in_use.setdefault(name, set()).update(digests)
            for part in host["parts"]:
                # Reissuing a client's certificate would leave the old key authorized.
                if part["file"] in SERVERS or not self._given["make"]:
                    installed = host["installed"].get(f"{part['file']}.crt", "")
                    in_use[f"{part['name']}.crt"] = set(_fingerprints(installed))
        conflicting = {conflict.name for conflict in self.conflicts()}
        return {name: name in conflicting or self._is_new(name, digests) for name, digests in in_use.items()}

    def _is_new(self, name: str, in_use: set[str]) -> bool:
        text = self._directory.read(name)
        is_variable = name == "root.token" and self._given["root_sha256"]
        if not text and not is_variable:
            return True
        own = [self._token_digest(name)] if name.endswith(".token") else _fingerprints(text)
        return bool(in_use) and not in_use.issuperset(own)

    def _ineffective_replacements(self) -> Iterator[str]:
        changes = self.replaceable()
        changes["all"] = any(changes.values())
        for name in self._given["replace"]:
            if name not in changes:
                yield (
                    f"raftfs_replace_secrets cannot replace {name}. For the hosts of this run, it accepts "
                    f"{', '.join(sorted(changes))}. To replace a client certificate, revoke it ({_STOLEN_PAGE})."
                )
            elif not changes[name]:
                yield (
                    f"raftfs_replace_secrets={name} would replace nothing. First {self._how_to_change(name)}. To "
                    "finish an interrupted replacement, run the playbook without this name."
                )

    def _how_to_change(self, name: str) -> str:
        if name == "all":
            return f"move {self._directory.path} away"
        if name == "root.token" and self._given["root_sha256"]:
            return "change raftfs_root_token"
        return f"delete {self._directory.path / name}"

    def _accepts_cas(self, installed: Sequence[str]) -> bool:
        if not installed:
            return True
        current = set(_fingerprints(self._directory.read(CA)))
        if not current:
            return False
        if self._retired.issuperset(installed):
            return True
        known = set(_fingerprints(self._directory.trusted()))
        if not self._given["make"]:  # the administrator adds and removes CAs
            return not known.isdisjoint(installed)
        previous = set(_fingerprints(self._directory.read(PREVIOUS_CA)))
        host_is_ahead = installed[0] not in current | previous or not previous.issubset(installed)
        return not host_is_ahead and (known | self._retired).issuperset(installed)

    def _token_digest(self, name: str) -> str:
        if name == "root.token" and self._given["root_sha256"]:
            return self._given["root_sha256"]
        return self._directory.token_digest(name)

    def _describe(self, name: str, hosts: str) -> str:
        if name == "root.token" and self._given["root_sha256"]:
            return f"raftfs_root_token differs from the root token on {hosts}."
        if self._directory.read(name):
            return f"{self._directory.path / name} differs from the one in use on {hosts}."
        return f"{self._directory.path / name} is missing, but is in use on {hosts}."


class Issuer:
    """Creates files with the raftfs command. In check mode, it only lists them in ``written``."""

    def __init__(self, directory: Directory, given: Mapping[str, Any], check_mode: bool) -> None:
        self._directory = directory
        self._given = given
        self._check_mode = check_mode
        self.written: list[str] = []
        self.unused: list[str] = []  # new tokens, and certificates that have no predecessor

    def run(self) -> None:
        given = self._given
        if not self._check_mode:
            self._directory.hide_from_git()
        for conflict in list(Comparison(self._directory, given).conflicts()):
            if {"all", conflict.name} & set(given["replace"]):
                self._retire(conflict.digests)
        if given["make"]:
            self._create_ca(CA)
        if given["step"]:
            self._rotate_ca(given["step"])
        for host in given["hosts"]:
            for part in host["parts"]:
                if not _has_predecessor(self._directory, host, part):
                    self.unused.append(f"{part['name']}.crt")
                if given["make"] and (given["renew"] or self._is_due(host, part)):
                    self._issue(host, part, _latest_subject(self._directory, host, part))
            for name in _tokens(host):
                is_variable = name == "root.token" and given["root_sha256"]
                if not is_variable and not self._directory.read(name):
                    self._create([name], ["token", "generate", name])
                    self.unused.append(name)
        self._provide_backup_recipients()

    def _provide_backup_recipients(self) -> None:
        """The nodes keep the keys that they have, or backups would silently need another one. The exception is when
        all secrets were lost."""
        directory = self._directory
        nodes = [host for host in self._given["hosts"] if host["needs_backup_key"]]
        if not nodes or directory.read(BACKUP_RECIPIENTS):
            return
        recipients = sorted({one for host in nodes for one in host["backup_recipients"]})
        if "all" in self._given["replace"] or not recipients:
            if not directory.read(BACKUP_KEY):
                self._create([BACKUP_KEY], ["backup", "keygen", BACKUP_KEY])
            recipients = re.findall(r"# public key: (\w+)", directory.read(BACKUP_KEY))
            Display().warning(
                f"Keep a copy of {directory.path / BACKUP_KEY} in a safe place away from this site. Without it, the "
                "tokens and S3 keys in backups cannot be restored."
            )
        self.written.append(BACKUP_RECIPIENTS)
        if not self._check_mode:
            directory.extend(BACKUP_RECIPIENTS, recipients)

    def replace(self, service: Service) -> None:
        """Give a service another credential. Certificates are authorized by name, so a new key is not enough."""
        if service.part:
            self._issue(service.host, service.part, _new_subject(service.name))
        else:
            self._retire([self._directory.token_digest(service.file)])
            self._create([service.file], ["token", "generate", service.file])

    def _retire(self, digests: Sequence[str]) -> None:
        if not self._check_mode:
            self._directory.extend(RETIRED, digests)

    def _create_ca(self, name: str) -> None:
        if self._directory.read(name):
            return
        key = name.replace(".crt", ".key")
        if self._directory.read(key):
            raise AnsibleActionFail(f"{self._directory.path} has {key}, but no {name}. Restore it, or remove the key.")
        self._create([key, name], ["certs", "ca", ".", "--name", self._given["ca_name"]])

    def _rotate_ca(self, step: str) -> None:
        """Each step can be repeated after an interruption."""
        directory = self._directory
        previous = directory.read(PREVIOUS_CA)
        self.written.append(CA)
        if self._check_mode:
            return
        if step == "trust" and not previous:
            self._create_ca(NEXT_CA)
        elif step == "issue":
            if not previous:
                directory.write(PREVIOUS_CA, directory.read(CA))
            for name in ("ca.key", CA):
                if text := directory.read(f"next/{name}"):
                    directory.write(name, text)
                    (directory.path / "next" / name).unlink()
        elif step == "drop":
            self._retire(_fingerprints(previous))
            for name in ("next", "previous"):
                with suppress(FileNotFoundError):
                    shutil.rmtree(directory.path / name)

    def _is_due(self, host: Host, part: Part) -> bool:
        if _why_unusable(self._directory, host, part) or _is_superseded(self._directory, host, part):
            return True
        own = _certificates(self._directory.read(f"{part['name']}.crt"))[0]
        names = own.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        issuers = {_key_id(ca) for ca in _certificates(self._directory.read(CA))}
        return (
            own.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier not in issuers
            or not {str(name.value) for name in names}.issuperset(_names(host, part))
            or _validity(own).end < datetime.now(UTC) + timedelta(days=float(host["days_left_min"]))
        )

    def _issue(self, host: Host, part: Part, subject: str) -> None:
        name = part["name"]
        if CA not in self.written and not self._directory.read("ca.key"):
            raise AnsibleActionFail(
                f"{name} needs a new certificate, but {self._directory.path}/ca.key is missing. Restore it, or "
                "replace the CA (docs/operations/ansible.md#secrets)."
            )
        options = [f"--days={host['days']}", *(f"--host={each}" for each in _names(host, part))]
        arguments = ["certs", "issue", ".", subject, *options]
        self._create([f"{name}.key", f"{name}.crt"], arguments, inputs=[CA, "ca.key"], stem=subject)

    def _create(
        self, names: Sequence[str], arguments: Sequence[str], inputs: Sequence[str] = (), stem: str = ""
    ) -> None:
        """Run a command among decrypted copies of ``inputs``, and keep the files ``names`` that it creates.
        ``stem``: the command's name for them, if it has another."""
        if set(names) <= set(self.written):
            return
        self.written += names
        if self._check_mode:
            return
        command = shutil.which(os.path.expanduser(self._given["command"]))
        if command is None:
            raise AnsibleActionFail("The controller has no raftfs command. Install raftfs, or set raftfs_tls_command.")
        with tempfile.TemporaryDirectory(dir=constants.DEFAULT_LOCAL_TMP) as scratch:
            for name in inputs:
                Path(scratch, name).write_text(self._directory.read(name))
            words = [os.path.abspath(command), *arguments]
            done = subprocess.run(words, cwd=scratch, capture_output=True, text=True, check=False)
            if done.returncode:
                raise AnsibleActionFail(f"Cannot create {self._directory.path / names[-1]}: {done.stderr}")
            for name in names:
                created = stem + Path(name).suffix if stem else Path(name).name
                self._directory.write(name, Path(scratch, created).read_text())


class Registrar:
    """Has the cluster accept the services. ``run_module`` runs raftfs_tokens with the given arguments.

    Only the current run can know that a credential is unused, because any file may come from a stale copy. The file
    ``registered`` is evidence of the opposite, for when a certificate was deleted or the cluster was rebuilt."""

    def __init__(
        self, directory: Directory, given: Mapping[str, Any], check_mode: bool, run_module: Callable[..., Any]
    ) -> None:
        self._directory = directory
        self._given = given
        self._check_mode = check_mode
        self._run_module = run_module
        self._recorded = set(directory.read(REGISTERED).split())
        self._services = list({one.name: one for host in given["hosts"] for one in _services(host)}.values())

    def run(self) -> dict[str, Any]:
        issuer = Issuer(self._directory, self._given, self._check_mode)
        rejected = self._find_rejected()
        revoked = [service for service in rejected if self._may_be_revoked(service)]
        self._require_replaceable(revoked)
        self._record(revoked)
        for service in revoked:
            Display().warning(
                f"The cluster does not accept {self._subject(service)}. It may have been revoked, so "
                f"{service.file} is replaced ({_STOLEN_PAGE})."
            )
            issuer.replace(service)
        if rejected and not self._check_mode:
            self._send("registered", rejected)
        self._record(self._services)
        return {
            "changed": bool(rejected),
            "written": issuer.written,
            "subjects": {service.name: self._subject(service) for service in self._services},
            "diff": {"prepared": "\n".join(map(self._subject, rejected))},
        }

    def _find_rejected(self) -> list[Service]:
        if not self._services:
            return []
        found = self._send("compared", self._services)
        return [service for service in self._services if self._subject(service) in found["rejected"]]

    def _send(self, state: str, services: Sequence[Service]) -> Mapping[str, Any]:
        grants = {self._subject(service): service.grants for service in services}
        tokens = {one.name: self._directory.read(one.file).strip() for one in services if not one.part}
        return self._run_module(state=state, grants=grants, tokens=tokens)

    def _may_be_revoked(self, service: Service) -> bool:
        is_recorded = self._entry(service) in self._recorded
        if service.part and self._is_provided(service):
            # The playbooks never see it being created, so it counts as unused until there is evidence of use.
            installed = service.host["installed"].get(f"{service.part['file']}.crt", "")
            was_installed = bool(installed) and _subject(service.part, installed) == self._subject(service)
            return (is_recorded or was_installed) and not self._given["is_new_cluster"]
        return is_recorded or not (self._given["is_new_cluster"] or service.file in self._given["unused"])

    def _require_replaceable(self, revoked: Sequence[Service]) -> None:
        problems = [
            f"{self._subject(service)} may have been revoked, and that name would admit the old key again. Replace "
            f"{self._directory.path / service.file} and its key, with the common name {_new_subject(service.name)}, "
            f"and run site.yml ({_STOLEN_PAGE}). If it was never revoked, first run instead: "
            + shlex.join(["raftfs", "token", "create", self._subject(service), *service.grants, "--certificate"])
            for service in revoked
            if self._is_provided(service)
        ]
        if problems:
            raise AnsibleActionFail("\n".join(problems))

    def _record(self, services: Sequence[Service]) -> None:
        # A run that issues nothing also works with a read-only directory.
        if not self._check_mode and os.access(self._directory.path, os.W_OK):
            self._directory.extend(REGISTERED, [self._entry(service) for service in services])

    def _entry(self, service: Service) -> str:
        return self._subject(service) if service.part else self._directory.token_digest(service.file)

    def _is_provided(self, service: Service) -> bool:
        return service.part is not None and not self._given["make"]

    def _subject(self, service: Service) -> str:
        return _subject(service.part, self._directory.read(service.file)) if service.part else service.name


def files_to_install(directory: Directory, host: Host, user: str, planned: Sequence[str]) -> list[dict[str, Any]]:
    """Return the files for the module raftfs_credentials. ``planned``: those that check mode has not written."""
    files = [{"name": CA, "content": None if CA in planned else directory.trusted(), "mode": 0o644, "group": "root"}]
    for part in host["parts"]:
        service = part["file"]
        access = {"crt": (0o644, "root"), "key": (0o600, "root")}
        if service in (*SERVERS, "replicator"):
            # All services have the same user, so a group that only this one has protects its key from the others.
            access["key"] = (0o640, f"{user}-{service}")
        if service in GATEWAYS:
            access["token"] = (0o600, "root")
        for kind, (mode, group) in access.items():
            source = f"{part['name']}.{kind}"
            content = None if source in planned else directory.read(source)
            if content == "":
                raise AnsibleActionFail(f"{directory.path / source} is missing or empty.")
            files.append({"name": f"{service}.{kind}", "content": content, "mode": mode, "group": group})
        subject = _subject(part, directory.read(f"{part['name']}.crt"))
        if subject != part["name"]:  # a running client keeps its old certificate, so this file triggers a restart
            files.append({"name": f"{service}.subject", "content": f"{subject}\n", "mode": 0o644, "group": "root"})
    return files


def _services(host: Host) -> Iterator[Service]:
    for part in host["parts"]:
        kind = part["file"]
        if kind in (*GATEWAYS, *CLIENTS):
            grant = host["mount_grant"] if kind == "mount" else _GRANTS[kind]
            yield Service(part["name"], [grant], host, part if kind in CLIENTS else None)
    if host["is_prometheus"]:
        yield Service("prometheus", [], host)


def _subject(part: Part, text: str) -> str:
    """Return the common name for a certificate: the one in ``text`` if ``_new_subject`` can have made it. Any other is
    ignored, or a host could obtain a certificate for a name of its choice."""
    pattern = rf"{re.escape(_subject_prefix(part['name']))}[0-9a-f]{{{_SUFFIX_DIGITS}}}"
    for certificate in _certificates(text)[:1]:
        for name in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME):
            if part["file"] in CLIENTS and re.fullmatch(pattern, str(name.value)):
                return str(name.value)
    return part["name"]


def _new_subject(name: str) -> str:
    """The suffix is random, because a stale copy of the directory would repeat a counter."""
    return _subject_prefix(name) + secrets.token_hex(_SUFFIX_DIGITS // 2)


def _subject_prefix(name: str) -> str:
    return name[: _SUBJECT_LENGTH_MAX - _SUFFIX_DIGITS - 1].rstrip(".-") + "."


def _latest_subject(directory: Directory, host: Host, part: Part) -> str:
    """A renewal keeps the name, even if another controller has chosen it."""
    own = directory.read(f"{part['name']}.crt")
    if own and not _is_superseded(directory, host, part):
        return _subject(part, own)
    return _subject(part, host["installed"].get(f"{part['file']}.crt", ""))


def _has_predecessor(directory: Directory, host: Host, part: Part) -> bool:
    has_own = any((directory.path / f"{part['name']}.{kind}").exists() for kind in ("crt", "key"))
    return has_own or f"{part['file']}.crt" in host["installed"]


def _tokens(host: Host) -> dict[str, list[str]]:
    """Return the names of the tokens that a host needs, each with the digests of what it has now."""
    tokens = {}
    for part in host["parts"]:
        if part["file"] == "node":
            tokens["root.token"] = host["root_tokens"]
        elif part["file"] in GATEWAYS:
            tokens[f"{part['name']}.token"] = host["installed"].get(f"{part['file']}.token", "").split()
    if host["is_prometheus"]:
        tokens["prometheus.token"] = host["prometheus_tokens"]
    return tokens


def _names(host: Host, part: Part) -> list[str]:
    """Only servers get host names. With those of a member on the same host, a client could take its place."""
    return [part["name"], *part.get("names", []), *(host["names"] if part["file"] in SERVERS else [])]


def _is_superseded(directory: Directory, host: Host, part: Part) -> bool:
    """Return True if the host has a more recent certificate than the controller."""
    own = _certificates(directory.read(f"{part['name']}.crt"))
    installed = _certificates(host["installed"].get(f"{part['file']}.crt", ""))
    return bool(own and installed) and _validity(installed[0]).start > _validity(own[0]).start


def _why_unusable(directory: Directory, host: Host, part: Part) -> str | None:
    """All servers load new certificates at once, so a wrong one must not reach them."""
    chain = directory.read(f"{part['name']}.crt")
    key = directory.read(f"{part['name']}.key")
    if not _certificates(chain) or not key:
        return "it or its key is missing"
    if (end := _validity(_certificates(chain)[0]).end) < datetime.now(UTC):
        return f"it expired on {end:%Y-%m-%d}"
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        with tempfile.NamedTemporaryFile("w", dir=constants.DEFAULT_LOCAL_TMP) as file:
            file.write(f"{chain}\n{key}")
            file.flush()
            for context in (server, client):
                context.load_cert_chain(file.name, password="")
                context.load_verify_locations(cadata="\n".join(_CERTIFICATE.findall(directory.trusted())))
        if part["file"] == "node":
            server.verify_mode = ssl.CERT_REQUIRED
            _handshake(server, client, part["name"])
        if part["file"] in SERVERS:
            _handshake(server, client, host["names"][0])
    except (ssl.SSLError, ValueError) as error:
        return str(error)
    return None


def _handshake(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> None:
    """Connect the two in memory. Raises SSLError."""
    requests = ssl.MemoryBIO()
    responses = ssl.MemoryBIO()
    ends = [
        client.wrap_bio(responses, requests, server_hostname=str(name)),
        server.wrap_bio(requests, responses, server_side=True),
    ]
    for end in ends * _HANDSHAKE_ROUNDS:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()


def _certificates(text: str) -> list[x509.Certificate]:
    """Return the intact certificates in a PEM file."""
    found = []
    for block in _CERTIFICATE.findall(text):
        with suppress(ValueError):
            found.append(x509.load_pem_x509_certificate(block.encode()))
    return found


def _fingerprints(text: str) -> list[str]:
    return [hashlib.sha256(one.public_bytes(serialization.Encoding.DER)).hexdigest() for one in _certificates(text)]


def _key_id(ca: x509.Certificate) -> bytes:
    return ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest


class _Validity(NamedTuple):
    start: datetime
    end: datetime


def _validity(certificate: x509.Certificate) -> _Validity:
    if hasattr(certificate, "not_valid_after_utc"):
        return _Validity(certificate.not_valid_before_utc, certificate.not_valid_after_utc)
    # Debian 12 has cryptography 38.
    return _Validity(certificate.not_valid_before.replace(tzinfo=UTC), certificate.not_valid_after.replace(tzinfo=UTC))


def _compare(directory: Directory, given: Mapping[str, Any]) -> dict[str, Any]:
    comparison = Comparison(directory, given)
    if problems := comparison.problems():
        return {"failed": True, "msg": "\n".join(["No changes were made.", *problems])}
    if "all" in given["replace"]:
        kept = [name for name, changes in comparison.replaceable().items() if not changes]
        if kept:
            Display().warning(f"raftfs_replace_secrets=all keeps what the controller still has: {', '.join(kept)}.")
    return {"changed": False}


class ActionModule(ActionBase):
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        given = self._task.args["settings"] | self._task.args
        path = Path(str(given["directory"]))
        if not path.is_absolute():
            raise AnsibleActionFail(f"raftfs_tls_dir is {path}. It must be an absolute path on the controller.")
        directory = Directory(path, self._loader._vault)
        if given["state"] == "compared":
            return _compare(directory, given)
        if given["state"] == "issued":
            issuer = Issuer(directory, given, self._task.check_mode)
            issuer.run()
            return {"changed": bool(issuer.written), "written": issuer.written, "unused": issuer.unused}
        try:
            if given["state"] == "registered":
                return self._register(directory, given, task_vars)
            return self._install(directory, given, task_vars)
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)

    def _register(self, directory: Directory, given: Mapping[str, Any], task_vars: Any) -> dict[str, Any]:
        def run_module(**arguments: Any) -> dict[str, Any]:
            arguments["command"] = given["member_command"]
            result = self._execute_module("ansible.legacy.raftfs_tokens", arguments, task_vars=task_vars)
            if result.get("failed"):
                raise AnsibleActionFail(f"Cannot register the credentials of the services: {result.get('msg')}")
            return result

        return Registrar(directory, given, self._task.check_mode, run_module).run()

    def _install(self, directory: Directory, given: Mapping[str, Any], task_vars: Any) -> dict[str, Any]:
        arguments = {
            "directory": given["destination"],
            "files": files_to_install(directory, given["host"], given["user"], given["planned"]),
            "reload": [f"raftfs-{part['file']}" for part in given["host"]["parts"] if part["file"] in SERVERS],
        }
        return self._execute_module("ansible.legacy.raftfs_credentials", arguments, task_vars=task_vars)
