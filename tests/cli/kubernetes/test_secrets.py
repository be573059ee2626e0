"""``raftfs kubernetes secrets``."""

import base64
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs.common.net import certificates
from raftfs_cli.main import run

Secrets = Callable[..., dict[str, str]]


@pytest.fixture
def secrets(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Secrets:
    """Run the command, and return the decoded entries by SECRET/ENTRY."""

    def call(*options: str) -> dict[str, str]:
        assert run(["kubernetes", "secrets", str(tmp_path), *options]) == 0
        return {
            f"{secret['metadata']['name']}/{entry}": base64.b64decode(value).decode()
            for secret in json.loads(capfd.readouterr().out)["items"]
            for entry, value in secret["data"].items()
        }

    return call


def test_later_runs_keep_all_credentials_and_never_print_the_ca_key(secrets: Secrets, tmp_path: Path) -> None:
    (tmp_path / "mine.secret").write_text("a chosen secret\n")
    first = secrets("--s3-key", "app", "--s3-key", "mine", "--host", "Files.example.org", "--host", "2001:DB8::0:1")
    assert first["raftfs/mine.secret"] == "a chosen secret"
    assert first["raftfs/app.secret"] == (tmp_path / "app.secret").read_text().strip()
    assert len({value for name, value in first.items() if name.endswith(".token")}) == 6
    assert (tmp_path / "ca.key").read_text() not in first.values()
    assert secrets() == first == secrets("--host", "Files.example.org", "--host", "2001:DB8::0:1")
    created = [path for path in tmp_path.iterdir() if path.suffix != ".crt" and path.name != "mine.secret"]
    assert {path.stat().st_mode & 0o777 for path in created} == {0o600}


@pytest.mark.parametrize("file", ["s3.token", "app.secret"])
def test_a_rotation_changes_the_checksum(secrets: Secrets, tmp_path: Path, file: str) -> None:
    before = secrets("--s3-key", "app")
    (tmp_path / file).unlink()
    after = secrets("--s3-key", "app")
    assert {name for name in after if after[name] != before[name]} == {f"raftfs/{file}", "raftfs/checksum"}


def test_only_certificates_that_expire_soon_or_lack_a_name_are_issued_again(secrets: Secrets, tmp_path: Path) -> None:
    def changed(before: dict[str, str], after: dict[str, str]) -> set[str]:
        return {name.partition("/")[0] for name in after if after[name] != before[name]}

    first = secrets("--host", "old.example.org")
    second = secrets("--host", "new.example.org")
    assert changed(first, second) == {"raftfs-frontend-tls", "raftfs-s3-tls", "raftfs-webdav-tls"}
    names = certificates.read(tmp_path / "raftfs-s3.crt")[0].names
    assert {"old.example.org", "new.example.org"} <= {*names}
    certificates.issue(tmp_path, "raftfs-s3", hosts=names, days=29, replace=True)
    assert changed(second, secrets()) == {"raftfs-s3-tls"}
    renewed = certificates.read(tmp_path / "raftfs-s3.crt")[0]
    assert (renewed.names, renewed.days_left() > 300) == (names, True)
    for file in "ca.crt", "ca.key":
        (tmp_path / file).unlink()
    assert secrets()["raftfs-members-tls/tls.crt"] != first["raftfs-members-tls/tls.crt"]


def test_a_certificate_of_an_earlier_release_gains_the_witness(secrets: Secrets, tmp_path: Path) -> None:
    secrets()
    names = certificates.read(tmp_path / "raftfs-members.crt")[0].names
    earlier = [name for name in names if name != "raftfs-witness-0"]
    certificates.issue(tmp_path, "raftfs-members", hosts=earlier, replace=True)
    assert secrets() == secrets()
    assert "raftfs-witness-0" in certificates.read(tmp_path / "raftfs-members.crt")[0].names


@pytest.mark.parametrize(
    ("option", "value"),
    [("--release", "Files"), ("--release", "x" * 34), ("--namespace", "a.b"), ("--s3-key", "../a"), ("--host", "a:1")],
)
def test_invalid_names_create_nothing(
    option: str, value: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(["kubernetes", "secrets", str(tmp_path / "new"), option, value]) != 0
    out, err = capfd.readouterr()
    assert (out, value in err, (tmp_path / "new").exists()) == ("", True, False)


def test_a_gateway_cannot_get_the_name_of_a_member(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert run(["kubernetes", "secrets", str(tmp_path), "--host", "raftfs-1"]) != 0
    assert "ID of a member" in capfd.readouterr().err


def test_a_directory_serves_one_cluster(secrets: Secrets, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    secrets("--namespace", "team")
    for options in [], ["--namespace", "team", "--release", "other"]:
        assert run(["kubernetes", "secrets", str(tmp_path), *options]) != 0
        out, err = capfd.readouterr()
        assert (out, "*.raftfs-members.team.svc" in err) == ("", True)


def test_a_directory_keeps_its_overridden_name(
    secrets: Secrets, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert "raftfs-members-tls/tls.crt" in secrets("--fullname", "store")
    assert "store-0" in certificates.read(tmp_path / "store-members.crt")[0].names
    assert run(["kubernetes", "secrets", str(tmp_path)]) != 0
    assert "--fullname" in capfd.readouterr().err
