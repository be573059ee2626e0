"""The playbooks never register a revoked credential again. Their action and module run against a real node."""

import json
import os
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs import connect
from raftfs.common.net import certificates
from raftfs.errors import Unauthorized
from raftfs.testing import LocalCluster
from tests.deploy.playbook_runs import DEPLOY

pytestmark = pytest.mark.cluster  # the stage that has Ansible

COMMAND = str(Path(sys.executable).with_name("raftfs"))


class Deployment:
    """A controller's directory, and a host with one service."""

    def __init__(self, cluster, folder, kind):
        self.cluster = cluster
        self.pki = folder / ".pki"
        self.pki.mkdir()
        for name in ("ca.crt", "ca.key"):
            shutil.copy(Path(cluster.ca).with_name(name), self.pki)
        self.plugin = runpy.run_path(str(DEPLOY / "action_plugins/raftfs_secrets.py"))
        self.name = kind if kind == "prometheus" else f"{kind}-h"
        self.has_certificate = kind in self.plugin["CLIENTS"]
        self.host = {"name": "h", "names": ["h"], "days": 365, "days_left_min": 30, "mount_grant": "writer:/team"}
        self.host |= {"installed": {}, "is_prometheus": kind == "prometheus", "prometheus_tokens": []}
        self.host["needs_backup_key"] = False
        self.host["parts"] = [] if kind == "prometheus" else [{"file": kind, "name": self.name}]
        self.given = {"hosts": [self.host], "make": True, "has_members": True, "replace": [], "root_sha256": ""}
        self.given |= {"command": COMMAND, "step": "", "renew": False, "is_new_cluster": False}

    def play(self, pki=None, check_mode=False, stop_after=None, **given):
        """Take the steps of site.yml, and return the result of the registration."""
        from ansible.parsing.vault import VaultLib

        directory = self.plugin["Directory"](pki or self.pki, VaultLib())
        given = self.given | given
        assert self.plugin["Comparison"](directory, given).problems() == []
        issuer = self.plugin["Issuer"](directory, given, check_mode)
        issuer.run()
        if stop_after == "issued":
            return None
        given["unused"] = issuer.unused
        result = self.plugin["Registrar"](directory, given, check_mode, self._run_module).run()
        if not check_mode and stop_after != "registered":
            for file in self.plugin["files_to_install"](directory, self.host, "raftfs", []):
                is_token = file["name"].endswith(".token")
                content = directory.token_digest(f"{self.name}.token") if is_token else file["content"]
                self.host["installed"][file["name"]] = content
        return result

    def _run_module(self, **arguments):
        cluster = self.cluster
        access = {"RAFTFS_ENDPOINTS": cluster.url, "RAFTFS_CA": str(cluster.ca), "RAFTFS_TOKEN": f"@{cluster.token}"}
        done = subprocess.run(
            [sys.executable, DEPLOY / "library/raftfs_tokens.py"],
            input=json.dumps({"ANSIBLE_MODULE_ARGS": {"command": COMMAND, **arguments}}),
            env=os.environ | access,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def steal_and_revoke(self, subject=None):
        """Return a copy of the directory."""
        subject = subject or self.name
        loot = shutil.copytree(self.pki, self.pki.with_name(f"stolen-{subject}"))
        assert self.is_accepted(loot)
        with self.cluster.client() as client:
            client.admin.tokens.revoke(subject, descendants=True)
        return loot

    def is_accepted(self, pki=None):
        stem = (pki or self.pki) / self.name
        if self.has_certificate:
            credential = {"cert": f"{stem}.crt", "key": f"{stem}.key"}
        else:
            credential = {"token": f"@{stem}.token"}
        try:
            with connect(self.cluster.node_urls["n1"], ca=self.cluster.ca, **credential) as client:
                client.admin.cluster.status()
        except Unauthorized:
            return False
        return True


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(nodes=1, tls=True, auth=True) as cluster:
        yield cluster


@pytest.fixture
def site(cluster, tmp_path, kind):
    with cluster.client() as client:
        for token in client.admin.tokens.list():
            client.admin.tokens.revoke(token.name)
    return Deployment(cluster, tmp_path, kind)


def deep(*kinds):
    return [pytest.param(kind, marks=pytest.mark.deep) for kind in kinds]


@pytest.mark.parametrize("kind", ["s3", "backup", *deep("webdav", "prometheus", "replicator", "mount")])
def test_revoked_credential_is_replaced_once_even_without_any_record(site):
    assert site.play()["written"] == []
    loot = site.steal_and_revoke()
    (site.pki / "registered").unlink()  # as with the playbooks of 0.5.0
    site.host["installed"].clear()  # the host was reinstalled
    site.play()
    assert not site.play(renew=True)["changed"]
    assert site.is_accepted()
    assert not site.is_accepted(loot)


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["s3", "backup"])
def test_stale_copy_does_not_reinstate_a_revoked_credential(site, tmp_path):
    site.play()
    loot = site.steal_and_revoke()
    stale = shutil.copytree(loot, tmp_path / "stale")
    (stale / "registered").unlink()
    site.play()
    site.play(stale, replace=[] if site.has_certificate else ["s3-h.token"])
    assert site.is_accepted(stale)
    assert not site.is_accepted(loot)


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["s3", "backup"])
def test_interrupted_runs_can_be_repeated(site):
    site.play(stop_after="issued")
    loot = site.steal_and_revoke(site.play()["subjects"][site.name])
    assert site.play(check_mode=True)["written"]
    assert all(file.read_bytes() == (loot / file.name).read_bytes() for file in site.pki.iterdir())
    site.play(stop_after="registered")
    assert not site.play()["changed"]
    assert site.is_accepted()
    assert not site.is_accepted(loot)


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["s3", "backup"])
def test_new_cluster_gets_prepared_credentials_but_no_used_ones(site):
    site.play(stop_after="issued")
    assert site.play(is_new_cluster=True)["written"] == []
    loot = site.steal_and_revoke()
    site.play(is_new_cluster=True)
    assert site.is_accepted()
    assert not site.is_accepted(loot)


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["backup"])
@pytest.mark.parametrize("evidence", ["host", "record"])
def test_deleting_a_revoked_certificate_does_not_free_its_name(site, evidence):
    site.play()
    loot = site.steal_and_revoke()
    for file in site.pki.glob("backup-h.*"):
        file.unlink()
    if evidence == "host":
        (site.pki / "registered").unlink()
    else:
        site.host["installed"].clear()
    site.play()
    assert site.is_accepted()
    assert not site.is_accepted(loot)


@pytest.mark.deep
@pytest.mark.parametrize("kind", ["backup"])
def test_certificate_of_another_ca_needs_a_new_name(site):
    from ansible.errors import AnsibleActionFail

    certificates.issue(site.pki, site.name)
    site.play(make=False)
    loot = site.steal_and_revoke()
    (site.pki / "registered").unlink()
    with pytest.raises(AnsibleActionFail, match=r"with the common name backup-h\.[0-9a-f]{8},"):
        site.play(make=False)
    issued = certificates.issue(site.pki, "backup-h.0123abcd")
    for suffix in (".crt", ".key"):
        issued.with_suffix(suffix).replace(site.pki / f"backup-h{suffix}")
    site.play(make=False)
    assert site.is_accepted()
    assert not site.is_accepted(loot)


@pytest.mark.parametrize("kind", ["backup"])
@pytest.mark.parametrize(("installed", "issued"), [("n1", "backup-h"), ("backup-h.0123abcd", "backup-h.0123abcd")])
def test_renewal_adopts_only_the_services_own_name_from_the_host(site, installed, issued):
    site.host["installed"]["backup.crt"] = certificates.issue(site.pki, installed).read_text()
    site.play(stop_after="issued")
    assert certificates.read(site.pki / "backup-h.crt")[0].subject == issued
