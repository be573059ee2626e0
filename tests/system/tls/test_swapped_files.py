"""For mixed-up certificate files, the error names the wrong file and says what it contains."""

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.common.net.tls import frontend_credentials
from raftfs.config import FrontendTLS
from raftfs.errors import ConfigError
from tests.system.tls.invalid_certificates import valid_certificate


def openssl(*words: object) -> None:
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True)


def swap(one: Path, other: Path) -> None:
    before = one.read_bytes()
    shutil.copyfile(other, one)
    other.write_bytes(before)


def to_pkcs12(folder: Path) -> None:
    made = folder / "all.p12"
    openssl("pkcs12", "-export", "-in", folder / "s.crt", "-inkey", folder / "s.key", "-passout", "pass:", "-out", made)
    made.replace(folder / "s.crt")


MIXUPS: dict[str, tuple[Callable[[Path], object], str]] = {
    "swapped": (lambda at: swap(at / "s.crt", at / "s.key"), r"certificate and key are swapped: .*s\.crt .* a pri"),
    "key of another": (lambda at: shutil.copyfile(at / "x.key", at / "s.key"), r"key in .*s\.key does not match"),
    "CA for certificate": (lambda at: shutil.copyfile(at / "ca.crt", at / "s.crt"), "not match .* of the CA"),
    "CA and certificate": (lambda at: swap(at / "s.crt", at / "ca.crt"), r"certificate and CA are swapped"),
    "all of the CA": (
        lambda at: [shutil.copyfile(at / f"ca.{end}", at / f"s.{end}") for end in ("crt", "key")],
        r"s\.crt contains a CA certificate",
    ),
    "key for CA": (lambda at: shutil.copyfile(at / "s.key", at / "ca.crt"), r"ca\.crt .* but contains a private key"),
    "certificate for key": (lambda at: shutil.copyfile(at / "s.crt", at / "s.key"), r"s\.key .* but contains a cert"),
    "chain in reverse": (
        lambda at: (at / "s.crt").write_bytes((at / "ca.crt").read_bytes() + (at / "s.crt").read_bytes()),
        r"must be the first one in .*s\.crt",
    ),
    "password": (
        lambda at: openssl("pkey", "-in", at / "x.key", "-aes256", "-passout", "pass:secret", "-out", at / "s.key"),
        r"s\.key is protected by a password",
    ),
    "certificate in DER": (
        lambda at: openssl("x509", "-in", at / "x.crt", "-outform", "der", "-out", at / "s.crt"),
        r"s\.crt .* but contains a certificate in DER",
    ),
    "key in DER": (
        lambda at: openssl("pkey", "-in", at / "x.key", "-outform", "der", "-out", at / "s.key"),
        r"s\.key .* but contains a private key in DER",
    ),
    "PKCS 12": (to_pkcs12, r"s\.crt .* but contains PKCS #12"),
    "request": (
        lambda at: openssl("req", "-new", "-key", at / "s.key", "-subj", "/CN=s", "-out", at / "s.crt"),
        r"s\.crt should contain a certificate, but contains a certificate signing request",
    ),
    "UTF-16": (
        lambda at: (at / "s.crt").write_text((at / "s.crt").read_text(), encoding="utf-16"),
        r"s\.crt .* but contains text .*UTF-16",
    ),
    "empty": (lambda at: (at / "s.key").write_bytes(b""), r"s\.key .* but contains nothing"),
    "missing": (lambda at: (at / "s.key").unlink(), r"s\.key does not exist"),
}


async def test_client_reports_a_missing_private_key(tmp_path: Path) -> None:
    files = valid_certificate(tmp_path, "s")
    async with AsyncClient("https://127.0.0.1:1", ca=files.ca, cert=files.cert) as client:
        with pytest.raises(ConfigError, match=r"s\.crt should contain a private key, but contains a certificate"):
            await client.stat("/")


@pytest.mark.parametrize("name", MIXUPS)
async def test_servers_and_clients_explain_mixed_up_certificate_files(tmp_path: Path, name: str) -> None:
    valid_certificate(tmp_path, "x")
    files = valid_certificate(tmp_path, "s")
    mix, words = MIXUPS[name]
    mix(tmp_path)
    with pytest.raises(ConfigError, match=f"^tls: .*{words}"):
        frontend_credentials(FrontendTLS(cert=files.cert, key=files.key, ca=files.ca))
    if name == "all of the CA":  # a client learns this only from the server's response
        return
    async with AsyncClient("https://127.0.0.1:1", ca=files.ca, cert=files.cert, key=files.key) as client:
        with pytest.raises(ConfigError, match=words):
            await client.stat("/")
