"""``raftfs certs``: TLS libraries accept its certificates, keys are private, and no file is overwritten."""

import json
import shutil
import ssl
import stat
import subprocess
import time
from pathlib import Path

import pytest

from raftfs.common.net import certificates
from raftfs.errors import AlreadyExists, ConfigError
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes


def test_keys_are_private_and_existing_files_are_not_overwritten(tmp_path: Path) -> None:
    certificates.make_ca(tmp_path)
    certificates.issue(tmp_path, "n1")
    assert {path.name: stat.S_IMODE(path.stat().st_mode) for path in tmp_path.glob("*.key")} == {
        "ca.key": 0o600,
        "n1.key": 0o600,
    }
    before = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
    for again in (lambda: certificates.make_ca(tmp_path), lambda: certificates.issue(tmp_path, "n1")):
        with pytest.raises(AlreadyExists, match="will not be overwritten"):
            again()
    (tmp_path / "n1.crt").unlink()
    del before["n1.crt"]
    with pytest.raises(AlreadyExists, match=r"n1\.key"):
        certificates.issue(tmp_path, "n1")
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == before
    certificates.issue(tmp_path, "n1", replace=True)
    assert (tmp_path / "n1.key").read_bytes() != before["n1.key"]


def test_certificate_has_the_requested_names_and_validity(tmp_path: Path) -> None:
    certificates.make_ca(tmp_path, subject="our CA", days=100)
    crt = certificates.issue(tmp_path, "n1", hosts=["files.example", "10.0.0.1", "[::1]", "n1"], days=30)
    (found,) = certificates.read(crt)
    assert (found.subject, found.issuer, found.is_ca) == ("n1", "our CA", False)
    assert found.names == ("n1", "files.example", "10.0.0.1", "::1")
    assert 29.9 < found.days_left() <= 30
    assert found.not_before_ms < time.time() * 1000
    (ca,) = certificates.read(tmp_path / "ca.crt")
    assert (ca.subject, ca.issuer, ca.is_ca, ca.names) == ("our CA", "our CA", True, ())


def test_no_certificate_outlives_its_ca(tmp_path: Path) -> None:
    certificates.make_ca(tmp_path, days=10)
    (found,) = certificates.read(certificates.issue(tmp_path, "n1", days=365))
    assert found.not_after_ms == certificates.read(tmp_path / "ca.crt")[0].not_after_ms


def test_certificates_can_be_issued_from_a_bundle_of_two_cas(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    for folder in (old, new):
        certificates.make_ca(folder, subject=folder.name)
    (new / "ca.crt").write_bytes((old / "ca.crt").read_bytes() + (new / "ca.crt").read_bytes())
    assert certificates.read(certificates.issue(new, "n1"))[0].issuer == "new"
    assert len(certificates.read(new / "ca.crt")) == 2


@pytest.mark.parametrize("name", ["ca", "", "a b", "../n1", "-n1", "n1:7401", "ü", "n" * 64, "a..b"])
def test_invalid_certificate_and_host_names_are_rejected(tmp_path: Path, name: str) -> None:
    certificates.make_ca(tmp_path)
    with pytest.raises(ConfigError):
        certificates.issue(tmp_path, name)
    with pytest.raises(ConfigError):
        certificates.issue(tmp_path, "n1", hosts=["10.0.0.1:7401"])
    assert {path.name for path in tmp_path.iterdir()} == {"ca.crt", "ca.key"}


def test_issuing_fails_for_a_missing_or_invalid_ca_or_an_invalid_validity(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="there is no CA"):
        certificates.issue(tmp_path, "n1")
    one, other = tmp_path / "one", tmp_path / "other"
    for folder in (one, other):
        certificates.make_ca(folder)
    shutil.copy(other / "ca.crt", one / "ca.crt")
    with pytest.raises(ConfigError, match="does not match any certificate"):
        certificates.issue(one, "n1")
    (one / "ca.key").write_text("no key")
    with pytest.raises(ConfigError, match="not an unencrypted private key"):
        certificates.issue(one, "n1")
    for days in (0, -1, 10_000, float("nan")):
        with pytest.raises(ConfigError, match="days"):
            certificates.issue(other, "n1", days=days)


def test_certificates_pass_strict_openssl_verification(tmp_path: Path) -> None:
    certificates.make_ca(tmp_path)
    certificates.issue(tmp_path, "n1", hosts=["10.0.0.1"])
    context = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
    context.load_cert_chain(tmp_path / "n1.crt", tmp_path / "n1.key")
    openssl = shutil.which("openssl")
    if openssl is None:
        pytest.skip("there is no openssl command here")
    for purpose in ("sslserver", "sslclient"):
        command = [openssl, "verify", "-x509_strict", "-purpose", purpose, "-verify_hostname", "n1", "-CAfile"]
        done = subprocess.run([*command, tmp_path / "ca.crt", tmp_path / "n1.crt"], capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
    done = subprocess.run(
        [openssl, "verify", "-verify_hostname", "n2", "-CAfile", tmp_path / "ca.crt", tmp_path / "n1.crt"],
        capture_output=True,
        check=False,
    )
    assert done.returncode != 0


def test_certs_command_creates_and_shows_certificates(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    folder = str(tmp_path / "pki")
    assert run(["certs", "ca", folder]) == 0
    assert run(["certs", "issue", folder, "n1", "--host", "10.0.0.1", "--days", "30"]) == 0
    assert f"created {folder}/n1.crt and {folder}/n1.key" in capfd.readouterr().out
    assert run(["certs", "show", "--json", f"{folder}/n1.crt", f"{folder}/ca.crt"]) == 0
    node, ca = json.loads(capfd.readouterr().out)
    assert node.keys() >= {"file", "subject", "names", "issuer", "not_after_ms"}
    assert (node["subject"], node["names"], node["issuer"]) == ("n1", ["n1", "10.0.0.1"], "raftfs CA")
    assert (ca["is_ca"], ca["file"]) == (True, f"{folder}/ca.crt")
    assert run(["certs", "show", f"{folder}/n1.crt"]) == 0
    assert capfd.readouterr().out.splitlines()[1].split()[1:4] == ["n1", "n1,10.0.0.1", "raftfs"]
    assert run(["certs", "issue", folder, "n1"]) == exit_codes.CONFLICT
    assert run(["certs", "issue", folder, "a b"]) == exit_codes.USAGE
    assert run(["certs", "show", f"{folder}/n1.key"]) == exit_codes.USAGE
    assert run(["certs", "show", f"{folder}/none"]) == exit_codes.NOT_FOUND
