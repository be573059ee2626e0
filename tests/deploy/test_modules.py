"""The decisions of the playbooks' modules: what to listen on, build, install and restart."""

import runpy
import sys

import pytest

from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster  # the stage that has Ansible

CONFIG = 'id = "n1"\n\n[[members]]\nid = "n1"\npeer = "a:1"\n\n[[members]]\nid = "n2"\npeer = "b:1"\n\n[auth]\nx = 1\n'


def module(name):
    return runpy.run_path(str(ROOT / f"deploy/library/raftfs_{name}.py"))


@pytest.mark.parametrize(
    ("address", "resolved", "is_kept", "listen"),
    [
        ("n1.example.org", "127.0.1.1", False, "0.0.0.0"),
        ("n1.example.org", "127.0.1.1", True, "n1.example.org"),
        ("203.0.113.9", "203.0.113.9", True, "0.0.0.0"),
        ("2001:db8::9", "2001:db8::9", False, "::"),
        ("127.0.0.1", "127.0.0.1", False, "127.0.0.1"),
        ("127.0.1.1", "127.0.1.1", False, "127.0.1.1"),
        ("::1", "::1", False, "::1"),
        ("localhost", "127.0.0.1", False, "localhost"),
    ],
)
def test_only_an_address_for_other_hosts_becomes_a_wildcard(address, resolved, is_kept, listen):
    assert module("look")["listen_address"](address, [resolved], is_kept=is_kept) == listen


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("node.toml", CONFIG, True),
        ("node.toml", f'client_listen = "0.0.0.0:2"\n{CONFIG}', False),
        ("frontend.toml", 'listen = "a:7400"', True),
        ("raftfs-webdav.service", "ExecStart=raftfs webdav run --listen a:7420", True),
        ("raftfs-s3.service", "ExecStart=raftfs s3 run --listen 0.0.0.0:7410", False),
    ],
)
def test_listen_address_of_an_installed_server_is_recognized(tmp_path, name, text, expected):
    (tmp_path / name).write_text(f"# Ansible managed\n{text}")
    assert module("look")["is_listened_on"]("a", tmp_path, tmp_path) is expected


@pytest.mark.parametrize("fault", [None, "command", "library", "interpreter"])
def test_release_that_does_not_run_is_built_again_in_another_folder(tmp_path, fault):
    release = tmp_path / "releases/1.0"
    packages = release / "lib/python3/site-packages"
    (packages / "a-1.dist-info").mkdir(parents=True)
    (packages / "a-1.dist-info/RECORD").write_text("a.py,,\n")
    if fault != "library":
        (packages / "a.py").touch()
    (release / "bin").mkdir()
    (release / "bin/python").symlink_to("/another/python" if fault == "interpreter" else sys.executable)
    (release / "bin/raftfs").symlink_to("/bin/false" if fault == "command" else sys.executable)
    (release / "wheel.sha256").write_text("abc\n")
    (tmp_path / "current").symlink_to(release)
    assert module("look")["find_release"](tmp_path, "1.0", "abc", sys.executable) == {
        "release": "" if fault in ("command", "library") else str(release),
        "wheel": "abc",
        "folder": "1.0-abc" if fault else "1.0",
        "is_made": fault is None,
    }


def test_wheelhouse_gets_the_pins_that_it_can_meet_and_the_others_are_reported():
    release = module("release")
    constraints = "# tested\nmsgspec==1\ntomli-w==2 ; sys_platform != 'win32'\n"
    files = ["msgspec-3-py3-none-any.whl", "tomli_w-2-py3-none-any.whl", "tomli_w-3-py3-none-any.whl", "README"]
    assert release["available_pins"](constraints, files) == "tomli-w==2 ; sys_platform != 'win32'"
    assert release["untested_versions"](constraints, ["msgspec-3", "tomli_w-2", "pip-9"]) == ["msgspec 3"]


@pytest.fixture
def inputs(tmp_path):
    (tmp_path / "tls").mkdir()
    (tmp_path / "raftfs-node.service").write_text(f"LoadCredential=secret:{tmp_path}/secret\n")
    (tmp_path / "node.toml").write_text(CONFIG)
    (tmp_path / "node.toml").chmod(0o640)
    found = module("service")["Inputs"]("node", tmp_path, tmp_path, "1.0")
    found.record()
    return found


@pytest.mark.parametrize(
    ("name", "text", "restarts"),
    [
        ("node.toml", f"# a comment\n{CONFIG}", False),
        ("node.toml", CONFIG.replace("b:1", "c:1"), False),
        ("node.toml", CONFIG.replace("a:1", "c:1"), True),
        ("node.toml", CONFIG.replace("x = 1", "x = 2"), True),
        ("tls/node.crt", "renewed", False),
        ("tls/ca.crt", "another", True),
        ("secret", "another", True),
        ("tls/node.subject", "another", True),
    ],
    ids=["comment", "other member", "own address", "setting", "certificate", "CA", "credential", "common name"],
)
def test_check_mode_predicts_whether_a_change_restarts_the_node(tmp_path, inputs, name, text, restarts):
    assert inputs.have_changed({str(tmp_path / name): text}) is restarts
    (tmp_path / name).write_text(text)
    assert inputs.have_changed({}) is restarts


def test_rollback_after_an_interrupted_run_restores_the_configuration_that_ran(tmp_path, inputs):
    config = tmp_path / "node.toml"
    for text in ("first attempt", "second attempt"):
        inputs.save()
        config.write_text(text)
    inputs.restore()
    assert (config.read_text(), config.stat().st_mode & 0o777) == (CONFIG, 0o640)
    assert not inputs.have_changed({})


@pytest.mark.parametrize(
    ("needed", "hidden"), [("disk2", "disk"), ("disk/opt", "disk/data"), ("link", "disk/data"), ("disk/data/opt", "")]
)
def test_directory_that_a_service_needs_is_not_hidden(tmp_path, needed, hidden):
    (tmp_path / "link").symlink_to("disk/opt")
    directories = ["", f"{tmp_path}/disk", f"{tmp_path}/disk/data"]
    found = module("look")["first_unneeded"](directories, [f"{tmp_path}/{needed}"])
    assert found.removeprefix(f"{tmp_path}/") == hidden


def test_a_linked_chunk_disk_is_found_unless_it_is_missing(tmp_path):
    find = module("look")["find_chunk_disk"]
    disk = tmp_path / "disk"
    assert find(tmp_path, []) == {}
    (tmp_path / "chunks").symlink_to(disk)
    assert find(tmp_path, []) == {"is_missing": True}
    disk.mkdir()
    assert find(tmp_path, [])["hidden"] == str(disk)
    assert find(tmp_path, [f"{disk}/backups"])["hidden"] == ""
    (tmp_path / "chunk-disk.json").touch()
    assert find(tmp_path, []) == {"is_missing": True}
    (disk / "owner.json").touch()
    assert find(tmp_path, [])["path"] == str(disk)
