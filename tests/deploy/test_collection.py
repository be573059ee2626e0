"""``deploy/`` is an Ansible collection, and its playbooks do not depend on a site's configuration."""

import json
import re
import shutil
import subprocess
import tarfile

import pytest
import yaml

import raftfs
from tests.deploy.ansible_files import PLAYBOOKS as ALL_FILES
from tests.deploy.harness.controller import DEPLOY
from tests.deploy.harness.site_repository import SiteRepository
from tests.deploy.playbook_runs import PLAYBOOKS


def load(name):
    return yaml.safe_load((DEPLOY / name).read_text())


def test_collection_has_the_version_of_the_release_and_every_playbook():
    assert load("galaxy.yml")["version"] == raftfs.__version__
    for name in PLAYBOOKS:
        assert load(f"playbooks/{name}")[0]["ansible.builtin.import_playbook"] == f"../{name}"


def test_no_play_inherits_its_strategy_or_runs_a_task_on_localhost():
    for path in ALL_FILES:
        assert "localhost" not in path.read_text(), f"{path} would inherit ansible_become: use an action plugin"
        for play in load(path):
            if "hosts" in play:
                assert play["strategy"] == "linear", path
                assert "any_errors_fatal" in play, path
                assert play["hosts"] != "all", path


def test_both_roles_look_for_the_secrets_in_one_place():
    first, second = (load(f"roles/{role}/defaults/main.yml") for role in ("raftfs", "raftfs_tls"))
    assert first["raftfs_tls_dir"] == second["raftfs_tls_dir"]


@pytest.mark.deep
@pytest.mark.parametrize(("existing", "used"), [([], ".pki"), (["pki"], "pki"), (["pki", ".pki"], ".pki")])
def test_new_secrets_are_hidden_from_the_inventory_and_old_ones_are_found(tmp_path, existing, used):
    site = SiteRepository(tmp_path)
    (site.inventory / "hosts").write_text("[raftfs_nodes]\nn1\n")
    for name in existing:
        (site.inventory / name).mkdir()
    defaults = f"--extra-vars=@{DEPLOY}/roles/raftfs_tls/defaults/main.yml"
    output = site.run("ansible", "n1", "-i", str(site.inventory), defaults, "-m", "debug", "-a", "var=raftfs_tls_dir")
    assert json.dumps(str(site.inventory / used)) in output


@pytest.mark.deep
@pytest.mark.parametrize("source", ["archive", "git"])
def test_installed_collection_can_be_imported(tmp_path, source):
    checkout = tmp_path / "checkout"
    shutil.copytree(DEPLOY, checkout / "deploy", symlinks=True, ignore=shutil.ignore_patterns(".ansible", "wheels"))
    site = SiteRepository(tmp_path / "site")
    if source == "git":
        git = ["git", "-C", checkout, "-c", "user.name=test", "-c", "user.email=test@example.org"]
        for arguments in (["init"], ["add", "."], ["commit", "--message=test"]):
            subprocess.run([*git, *arguments], check=True, capture_output=True)
        site.install(f"git+file://{checkout}#/deploy")
    else:
        for name in ("inventories/ours/group_vars", "ours/pki", "ours/.pki"):
            (checkout / "deploy" / name).mkdir(parents=True, exist_ok=True)
            (checkout / "deploy" / name / "confidential").touch()
        archive = site.build_archive(checkout / "deploy")
        with tarfile.open(archive) as files:
            assert [name for name in files.getnames() if "confidential" in name] == []
        site.install(archive)
    shutil.rmtree(checkout)
    collection = site.folder / "collections/ansible_collections/raftfs/cluster"
    for link in re.findall(r"\]\((.+?)\)", (collection / "README.md").read_text()):
        assert (collection / link).exists()
    shutil.copy(collection / "examples/inventory.yml", site.inventory)
    listed = site.run("ansible-playbook", "-i", str(site.inventory), "--list-tasks", "raftfs.cluster.site", *PLAYBOOKS)
    assert "Install the release" in listed
