"""A controller with missing or stale secrets never overwrites those of the hosts."""

import hashlib
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs.common import encryption
from raftfs.common.net import certificates
from raftfs.common.net.tokens import read_or_create_token
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster  # the stage that has Ansible

ADDRESS = "192.0.2.1"


class Site:
    """A controller's directory, and one member that has its secrets."""

    def __init__(self, pki):
        from ansible.parsing.vault import VaultLib, VaultSecret

        self.pki = pki
        self.plugin = runpy.run_path(str(ROOT / "deploy/action_plugins/raftfs_secrets.py"))
        self.vault = VaultLib([("default", VaultSecret(b"password"))])
        self.directory = self.plugin["Directory"](pki, self.vault)
        self.host = {"name": "n1", "parts": [{"file": "node", "name": "n1"}], "names": [ADDRESS]}
        self.host |= {"days": 365, "days_left_min": 30, "is_prometheus": False, "needs_backup_key": False}
        self.given = {"hosts": [self.host], "make": True, "has_members": True, "replace": [], "root_sha256": ""}
        self.given |= {"command": Path(sys.executable).with_name("raftfs"), "ca_name": "CA", "step": "", "renew": False}
        certificates.make_ca(pki)
        certificates.issue(pki, "n1", hosts=[ADDRESS])
        read_or_create_token(pki / "root.token")
        self.install()

    def install(self):
        files = self.plugin["files_to_install"](self.directory, self.host, "raftfs", [])
        self.host["installed"] = {file["name"]: file["content"] for file in files}
        self.host["root_tokens"] = [hashlib.sha256(self.directory.read("root.token").strip().encode()).hexdigest()]

    def problems(self, pki=None, **given):
        directory = self.plugin["Directory"](pki or self.pki, self.vault)
        return " ".join(self.plugin["Comparison"](directory, self.given | given).problems())

    def issue(self, check_mode=False, **given):
        issuer = self.plugin["Issuer"](self.directory, self.given | given, check_mode)
        issuer.run()
        return issuer.written


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path / "pki")


@pytest.mark.parametrize("name", ["ca.crt", "root.token"])
def test_missing_secret_is_replaced_only_by_name(site, name):
    assert (site.problems(), site.issue()) == ("", [])
    (site.pki / name).unlink()
    assert f"{name} is missing, but is in use on n1" in site.problems(replace=["another.token"])
    assert site.problems(replace=[name]) == ""


def test_backup_key_is_created_once_and_the_nodes_keep_theirs(site, capsys):
    site.host |= {"needs_backup_key": True, "backup_recipients": []}
    files = [site.pki / "backup_secrets.key", site.pki / "backup_secrets.pub"]
    assert site.issue(check_mode=True) == site.issue() == [file.name for file in files]
    assert "backup_secrets.key" in "".join(capsys.readouterr().err.split())
    recipients = encryption.Identities(files[0]).recipients
    assert files[1].read_text().split() == recipients
    files[0].unlink()  # it is kept elsewhere
    assert site.issue() == []

    site.host["backup_recipients"] = recipients
    files[1].unlink()
    assert site.issue() == [files[1].name]
    assert files[1].read_text().split() == recipients
    files[1].unlink()
    site.issue(replace=["all"])
    assert files[1].read_text().split() == encryption.Identities(files[0]).recipients != recipients


def test_run_without_members_creates_no_ca(site, tmp_path):
    assert "ca.crt is missing" in site.problems(tmp_path / "none", hosts=[], has_members=False)


def test_rotated_token_reaches_a_late_host_and_cannot_be_reinstated(site, tmp_path):
    stale = shutil.copytree(site.pki, tmp_path / "stale")
    (site.pki / "root.token").unlink()
    assert site.issue(replace=["root.token"]) == ["root.token"]
    assert site.problems() == ""
    site.install()
    assert "root.token differs" in site.problems(stale)
    assert "raftfs_root_token differs" in site.problems(root_sha256="0" * 64)


def test_ca_rotation_resumes_at_each_step_and_outdates_earlier_copies(site, tmp_path):
    certificates.make_ca(site.pki / "next")  # even with the name of the present one
    copies = [shutil.copytree(site.pki, tmp_path / "first", ignore=shutil.ignore_patterns("next"))]
    for step in ("trust", "issue", "drop"):
        assert ("n1.crt" in site.issue(step=step)) is (step == "issue")
        site.issue(step=step)
        assert site.problems() == ""
        site.install()
        assert site.problems() == ""
        assert all("ca.crt differs" in site.problems(copy) for copy in copies)
        copies.append(shutil.copytree(site.pki, tmp_path / step))


@pytest.mark.parametrize("fault", ["expired", "name", "key", "issuer"])
def test_unusable_certificate_is_reissued_or_rejected(site, tmp_path, fault):
    assert site.problems(make=False) == ""
    certificates.make_ca(tmp_path)
    certificates.issue(tmp_path, "n1", hosts=[ADDRESS])
    if fault == "expired":
        certificates.issue(site.pki, "n1", hosts=[ADDRESS], days=1e-12, replace=True)
    elif fault == "name":
        certificates.issue(site.pki, "n1", replace=True)
    else:
        shutil.copy(tmp_path / "n1.key", site.pki)
    if fault == "issuer":
        shutil.copy(tmp_path / "n1.crt", site.pki)
    assert "n1.crt cannot be used" in site.problems(make=False)
    assert site.issue(check_mode=True) == ["n1.key", "n1.crt"]


def test_expiring_certificate_is_renewed_and_its_key_is_encrypted_like_that_of_the_ca(site):
    certificates.issue(site.pki, "n1", hosts=[ADDRESS], days=29, replace=True)
    (site.pki / "ca.key").write_bytes(site.vault.encrypt((site.pki / "ca.key").read_text()))
    assert site.issue() == ["n1.key", "n1.crt"]
    assert (site.pki / "n1.key").read_text().startswith("$ANSIBLE_VAULT")
    assert site.issue() == []


def test_git_ignores_a_directory_that_the_playbooks_did_not_create(site, tmp_path):
    site.issue(check_mode=True)
    assert not (site.pki / ".gitignore").exists()
    site.issue()
    site.pki.rename(tmp_path / ".pki")
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    assert subprocess.check_output(["git", "status", "--porcelain"], cwd=tmp_path) == b""


def test_ca_in_the_unused_directory_is_not_overlooked(site, tmp_path):
    assert "pki/ca.crt would be ignored" in site.problems(tmp_path / ".pki")
    hidden = shutil.copytree(site.pki, tmp_path / ".pki")
    assert site.problems(hidden) == ""
    certificates.make_ca(site.pki / "next")
    assert "pki/next/ca.crt would be ignored" in site.problems(hidden)


@pytest.mark.parametrize("name", ["root.token", "ca.crt", "n1.crt", "all"])
def test_naming_an_unchanged_secret_fails(site, name):
    assert f"={name} would replace nothing" in site.problems(replace=[name])


@pytest.mark.parametrize("name", ["root", "root.tokn", ".pki/root.token", "s3-excluded.token", "backup-n1.crt"])
def test_name_that_cannot_be_replaced_fails_beside_one_that_can(site, name):
    site.host["parts"].append({"file": "backup", "name": "backup-n1"})
    (site.pki / "root.token").unlink()
    assert f"cannot replace {name}." in site.problems(replace=["root.token", name])


def test_deleting_the_file_does_not_rotate_a_root_token_from_the_variable(site):
    (site.pki / "root.token").unlink()
    assert "change raftfs_root_token" in site.problems(replace=["root.token"], root_sha256=site.host["root_tokens"][0])
    assert site.problems(replace=["root.token"], root_sha256="0" * 64) == ""


def test_updating_a_late_host_is_not_another_rotation(site):
    late = dict(site.host)
    (site.pki / "root.token").unlink()
    site.issue(replace=["root.token"])
    assert site.problems(replace=["root.token"]) == "", "no host has the new token, so the command can be repeated"
    site.install()
    assert "would replace nothing" in site.problems(replace=["root.token"], hosts=[site.host, late])
