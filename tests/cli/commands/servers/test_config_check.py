"""``raftfs node check`` and ``raftfs frontend check``: accepted and rejected configurations, and exit codes."""

import json
import re
import uuid
from collections.abc import Callable
from pathlib import Path

import pytest
import tomli_w
import trustme

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import NodeConfig
from raftfs.server.data_directory import Identity, write_identity
from raftfs.server.state import StateMachine
from raftfs.server.state.storage.page_checksums import PageChecksums
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult
from tests.support.repository import ROOT

Check = Callable[..., CliResult]


@pytest.fixture
def check(capfd: pytest.CaptureFixture[str]) -> Check:
    def call(*words: object) -> CliResult:
        capfd.readouterr()
        code = run([str(word) for word in words])
        return CliResult(code, *capfd.readouterr())

    return call


def write_node_config(directory: Path, **changes: object) -> Path:
    """Write a configuration for n1, whose data directory is ``directory``/data."""
    members = [{"id": f"n{i}", "peer": f"127.0.0.1:741{i}", "url": f"http://127.0.0.1:740{i}"} for i in (1, 2, 3)]
    values = {"id": "n1", "cluster_id": "c", "data_dir": str(directory / "data"), "members": members, **changes}
    path = directory / "node.toml"
    path.write_text(tomli_w.dumps(values))
    return path


def create_data_dir(directory: Path) -> Path:
    """Create the data directory of a node that has been started once."""
    data = directory / "data"
    data.mkdir()
    write_identity(data, Identity(str(uuid.uuid4()), "n1", "c"))
    StateMachine(data / "state.db", version=FORMAT_VERSION).close()
    return data


def test_valid_config_passes_without_its_referenced_files(check: Check, tmp_path: Path) -> None:
    tls = {key: str(tmp_path / "absent") for key in ("cert", "key", "ca")}
    done = check("node", "check", "--json", "--config", write_node_config(tmp_path, peer_tls=tls))
    assert (done.code, done.err) == (0, "")
    found = json.loads(done.out)
    assert (found["ok"], found["kind"], found["id"], found["files"]) == (True, "node", "n1", False)
    assert (found["client_address"], found["peer_address"]) == ("127.0.0.1:7401", "127.0.0.1:7411")
    assert [member["id"] for member in found["members"]] == ["n1", "n2", "n3"]
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("changes", "word"),
    [({"id": "n9"}, "n9"), ({"heartbeat": 1}, "heartbeat"), ({"peer_listen": "0.0.0.0:7411"}, "loopback")],
)
def test_invalid_config_is_rejected(check: Check, tmp_path: Path, changes: dict[str, object], word: str) -> None:
    done = check("node", "check", "--json", "--config", write_node_config(tmp_path, **changes))
    assert (done.code, done.out) == (exit_codes.USAGE, "")
    problem = json.loads(done.err)
    assert problem["code"] == "config_error"
    assert word in problem["detail"]
    assert "node.toml" in problem["detail"]


@pytest.mark.parametrize(
    ("old", "new", "word"),
    [
        ("/data", "~/data", "~ and $ are not expanded"),
        ("/data", "$HOME/data", "~ and $ are not expanded"),
        ("http://127.0.0.1:7401", "http://127.0.0.1:7401/raftfs", "includes a path"),
        ("127.0.0.1:7412", "http://127.0.0.1:7412", "without http://"),
        ("127.0.0.1:7412", "::1", "[::1]:PORT"),
    ],
)
def test_valid_but_suspicious_values_are_rejected(check: Check, tmp_path: Path, old: str, new: str, word: str) -> None:
    """The configuration still loads, so a node that already uses it keeps starting."""
    config = write_node_config(tmp_path, data_dir="/data")
    config.write_text(config.read_text().replace(f'"{old}"', f'"{new}"'))
    assert NodeConfig.load(config).id == "n1"
    done = check("node", "check", "--config", config)
    assert (done.code, done.out) == (exit_codes.USAGE, "")
    assert word in done.err


def test_unusual_but_working_values_are_accepted(check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "~").mkdir()
    member = {"id": "n1", "peer": "::1:7411", "url": "http://[::1]:7401/"}
    config = write_node_config(tmp_path, data_dir="~", members=[member], log_level="debug")
    assert check("node", "check", "--config", config).code == 0
    assert NodeConfig.load(config).log_level == "DEBUG"


MEMBERS = """
id = "n1"
cluster_id = "c"
data_dir = "/data"

[[members]]
id = "n1"
peer = "127.0.0.1:7411"
url = "http://127.0.0.1:7401"
"""


@pytest.mark.parametrize(
    ("change", "word"),
    [
        (lambda text: f"# größe\n{text}".encode("cp1252"), "line 1 is not UTF-8 text"),
        (lambda text: MEMBERS.encode() + b"auto_switch = false\n", "auto_switch comes after [[members]]"),
        (lambda text: text.replace("127.0.0.1:7402", "::1:7402").encode(), "needs brackets"),
        (lambda text: text.replace("127.0.0.1:7411", "::1").encode(), "[::1]:PORT"),
        (lambda text: text.encode() + b"[auth]\ninsecure = true\n", "insecure comes after [auth]"),
        (lambda text: text.encode() + b"[times]\nheartbeat = 50\n", "did you mean heartbeat_ms?"),
        (lambda text: text.replace("data_dir", "datadir").encode(), "did you mean data_dir?"),
        (lambda text: text.replace("peer =", "pear =").encode(), "did you mean peer?"),
    ],
)
def test_config_error_explains_the_cause(
    check: Check, tmp_path: Path, change: Callable[[str], bytes], word: str
) -> None:
    config = write_node_config(tmp_path)
    config.write_bytes(change(config.read_text()))
    done = check("node", "check", "--config", config)
    assert done.code == exit_codes.USAGE
    assert word in done.err


def test_missing_config_file_is_rejected(check: Check, tmp_path: Path) -> None:
    assert check("node", "check", "--config", tmp_path / "absent").code == exit_codes.USAGE


def test_files_option_loads_the_certificates(check: Check, tmp_path: Path) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca")
    certificate = authority.issue_cert("n1")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "cert")
    tls = {key: str(tmp_path / key) for key in ("cert", "key", "ca")}
    config = write_node_config(tmp_path, peer_tls=tls)
    rejected = check("node", "check", "--files", "--config", config)
    assert rejected.code == exit_codes.USAGE
    assert "peer_tls" in rejected.err
    certificate.private_key_pem.write_to_path(tmp_path / "key")
    assert check("node", "check", "--files", "--config", config).code == 0
    authority.issue_cert("n1").private_key_pem.write_to_path(tmp_path / "key")  # the key of another certificate
    assert check("node", "check", "--files", "--config", config).code == exit_codes.USAGE


def test_files_option_checks_the_data_directory_without_changing_it(check: Check, tmp_path: Path) -> None:
    config = write_node_config(tmp_path)
    assert "does not exist yet" in check("node", "check", "--files", "--config", config).out
    data = create_data_dir(tmp_path)
    before = {path: path.read_bytes() for path in data.rglob("*")}
    assert check("node", "check", "--files", "--config", config).code == 0
    assert {path: path.read_bytes() for path in data.rglob("*")} == before


def test_data_directory_of_another_member_is_rejected(check: Check, tmp_path: Path) -> None:
    data = create_data_dir(tmp_path)
    write_identity(data, Identity(str(uuid.uuid4()), "n2", "c"))
    done = check("node", "check", "--files", "--config", write_node_config(tmp_path))
    assert done.code == exit_codes.USAGE
    assert "'n2'" in done.err


def test_corrupt_identity_file_exits_as_corrupt_data(check: Check, tmp_path: Path) -> None:
    data = create_data_dir(tmp_path)
    (data / "node.json").write_bytes(b"{}")
    assert check("node", "check", "--files", "--config", write_node_config(tmp_path)).code == exit_codes.CORRUPT_DATA
    assert check("node", "check", "--config", write_node_config(tmp_path)).code == 0


def test_invalid_database_file_exits_as_corrupt_data(check: Check, tmp_path: Path) -> None:
    (create_data_dir(tmp_path) / "state.db").write_bytes(b"\0" * 8192)
    assert check("node", "check", "--files", "--config", write_node_config(tmp_path)).code == exit_codes.CORRUPT_DATA


def test_data_of_a_newer_release_exits_as_incompatible_format(check: Check, tmp_path: Path) -> None:
    path = create_data_dir(tmp_path) / "state.db"
    data = bytearray(path.read_bytes())
    assert int.from_bytes(data[60:64], "big") == FORMAT_VERSION
    data[60:64] = (FORMAT_VERSION + 1).to_bytes(4, "big")
    path.write_bytes(data)
    command = ("node", "check", "--files", "--config", write_node_config(tmp_path))
    assert "page 1, at offset 0, is corrupt" in check(*command).err
    PageChecksums(path).create()  # as the newer release would have
    assert check(*command).code == exit_codes.INCOMPATIBLE_FORMAT


def test_frontend_check_accepts_valid_and_rejects_insecure_configs(check: Check, tmp_path: Path) -> None:
    config = tmp_path / "frontend.toml"
    config.write_text('listen = "127.0.0.1:7400"\nnodes = ["http://127.0.0.1:7401"]\n')
    found = json.loads(check("frontend", "check", "--json", "--config", config).out)
    assert (found["ok"], found["kind"], found["listen"]) == (True, "frontend", "127.0.0.1:7400")
    config.write_text('listen = "10.0.0.1:7400"\nnodes = ["http://127.0.0.1:7401"]\n')
    assert check("frontend", "check", "--config", config).code == exit_codes.USAGE


def test_no_restart_exit_codes_are_distinct_and_exclude_generic_failure() -> None:
    assert len(set(exit_codes.NO_RESTART_CODES)) == 4
    assert exit_codes.FAILURE not in exit_codes.NO_RESTART_CODES  # a failure that may be transient is retried


def test_documented_systemd_unit_lists_all_no_restart_exit_codes() -> None:
    text = (ROOT / "deploy/examples/systemd/raftfs-node.service").read_text(encoding="utf-8")
    [codes] = re.findall(r"^RestartPreventExitStatus=([\d ]+)$", text, re.M)
    assert sorted(map(int, codes.split())) == sorted(exit_codes.NO_RESTART_CODES)
