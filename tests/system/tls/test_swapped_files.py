"""For mixed-up certificate files, the error names the setting and the file, with OpenSSL's message."""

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


def save_as_utf16(file: Path) -> None:
    file.write_text(file.read_text(), encoding="utf-16")


WRONG_CERT = r"cert \S*s\.crt must contain PEM certificates, saved as UTF-8: \[X509"
WRONG_KEY = r"key \S*s\.key must contain the unencrypted PEM key of the first certificate in \S*s\.crt"

MIXUPS: dict[str, tuple[Callable[[Path], object], str]] = {
    "swapped": (lambda at: swap(at / "s.crt", at / "s.key"), WRONG_CERT),
    "key of another": (lambda at: shutil.copyfile(at / "x.key", at / "s.key"), f"{WRONG_KEY}.*KEY_VALUES_MISMATCH"),
    "all of the CA": (
        lambda at: [shutil.copyfile(at / f"ca.{end}", at / f"s.{end}") for end in ("crt", "key")],
        r"s\.crt contains a CA certificate",
    ),
    "key for CA": (lambda at: shutil.copyfile(at / "s.key", at / "ca.crt"), r"ca \S*ca\.crt must contain PEM"),
    "password": (
        lambda at: openssl("pkey", "-in", at / "x.key", "-aes256", "-passout", "pass:secret", "-out", at / "s.key"),
        WRONG_KEY,
    ),
    "certificate in DER": (
        lambda at: openssl("x509", "-in", at / "x.crt", "-outform", "der", "-out", at / "s.crt"),
        WRONG_CERT,
    ),
    "UTF-16": (lambda at: save_as_utf16(at / "s.crt"), WRONG_CERT),
    "empty": (lambda at: (at / "s.key").write_bytes(b""), WRONG_KEY),
    "missing": (lambda at: (at / "s.key").unlink(), r"key \S*s\.key does not exist"),
}


async def test_client_reports_a_missing_private_key(tmp_path: Path) -> None:
    files = valid_certificate(tmp_path, "s")
    async with AsyncClient("https://127.0.0.1:1", ca=files.ca, cert=files.cert) as client:
        with pytest.raises(ConfigError, match=r"cert \S*s\.crt must contain the unencrypted PEM key"):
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
