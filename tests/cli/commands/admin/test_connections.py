"""Named connections, with two clusters that accept only their own token."""

import io
import json
import pickle
import shlex
import stat
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import fsspec
import pytest

import raftfs as library
from raftfs.client import connections, stored_sessions
from raftfs.client.connections import Connection
from raftfs.client.http import one_shot
from raftfs.errors import ConfigError, Unauthorized
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.provisioning.connection_file import save_automatically
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs
from tests.cli.terminal.typed_answers import terminal

Run = Callable[[str], CliResult]


def start_cluster(name: str) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True) as cluster:
        with cluster.client() as client:
            client.write("/name", name.encode())
        yield cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    yield from start_cluster("prod")


@pytest.fixture(scope="module")
def staging() -> Iterator[LocalCluster]:
    yield from start_cluster("staging")


@pytest.fixture
def run(raftfs: Raftfs, cluster: LocalCluster, staging: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run a command line, which may start with variables. The connection ``guest`` leads to prod without a token."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(Path.cwd() / "config"))
    monkeypatch.delenv("RAFTFS_ENDPOINTS")
    values = {"prod": cluster.url, "staging": staging.url}
    values |= {"prod_token": f"@{cluster.token.as_posix()}", "staging_token": f"@{staging.token.as_posix()}"}

    def call(line: str) -> CliResult:
        words = shlex.split(line.format(**values))
        with pytest.MonkeyPatch.context() as patch:
            while words[0].startswith("RAFTFS_"):
                patch.setenv(*words.pop(0).split("=", 1))
            return raftfs(*words)

    assert call("connection create prod {prod} --token {prod_token}").code == 0
    assert call("alias add staging {staging} --token {staging_token}").code == 0
    assert "raftfs -c guest login" in call("remote create guest {prod}").err
    return call


def test_precedence_keeps_each_token_with_its_cluster(run: Run) -> None:
    environment = "RAFTFS_ENDPOINTS={staging} RAFTFS_TOKEN={staging_token}"
    assert run("connection use prod").code == 0
    for line, expected in {
        "cat /name": "prod",
        "RAFTFS_TOKEN={staging_token} cat raftfs:/name": "prod",
        "RAFTFS_JWT=a.b.c RAFTFS_CERT=missing cat /name": "prod",
        f"{environment} cat /name": "staging",
        f"{environment} RAFTFS_CONNECTION=prod cat /name": "prod",
        f"{environment} -c prod cat /name": "prod",
        f"{environment} cat prod:name": "prod",
        "RAFTFS_CONNECTION=prod cat /name -c staging": "staging",
        "RAFTFS_CONNECTION=prod RAFTFS_TOKEN={staging_token} -e {staging} cat /name": "staging",
        "-c staging cat prod:/name": "prod",
        "-e {staging} cat prod:/name": "prod",
        "-c guest --token {prod_token} cat guest:/name": "prod",
    }.items():
        for slow_path in ("", " --timeout 60"):
            assert run(line + slow_path) == CliResult(0, expected, ""), line
    assert one_shot.try_read("/name", None, "staging") == b"staging"


def test_credentials_never_cross_over(run: Run) -> None:
    """The two sides are the same cluster here, so a token that crossed over would be accepted."""
    assert run("connection use prod").code == 0
    Path("empty").mkdir()
    run("mkdir /empty")
    for line in (
        "RAFTFS_TOKEN={prod_token} cat guest:/name",
        "RAFTFS_TOKEN={prod_token} RAFTFS_CONNECTION=guest stat /name",
        "cat /name -e {prod}",
        "RAFTFS_ENDPOINTS={prod} cat /name",
        "sync empty {prod}:/x",
        "sync prod:/empty {prod}:/x",
        "sync prod:/empty guest:/x",
        "--token {prod_token} cp raftfs:/name guest:/x",
        "RAFTFS_TOKEN={prod_token} replicate status --to guest:",
        "replicate status --from prod: --to {prod}",
        "replicate status --from {prod}",
    ):
        assert run(line).code == exit_codes.DENIED, line
        assert run("stat /x").code == exit_codes.NOT_FOUND, line


def test_ambiguous_commands_are_rejected(run: Run) -> None:
    for line in (
        "mv prod:/name staging:/moved",
        "rm prod:/name staging:/name",
        "-c staging rm prod:/name /name",
        "-c staging cp prod:/name staging:/name prod:/",
        "diff prod:/name staging:/name",
        "-c prod ls -c staging",
        "-c prod -e {staging} ls",
        "-e {staging} --token {staging_token} cat prod:/name",
        "-c staging --token {staging_token} replicate status --from prod:",
        "replicate run prod:/dir staging:",
        "-c typo ls",
        "-c '' ls",
        "connection set prod {staging}",
        "--token {prod_token} connection create other {staging}",
        "connection create c {prod}",
    ):
        assert run(line).code == exit_codes.USAGE, line
    assert "no connection named prdo" in run("-c prod ls prdo:/").err
    assert run("cat prod:/name").out + run("cat staging:/name").out == "prodstaging"


def test_copies_between_connections(run: Run, staging: LocalCluster) -> None:
    Path("page.html").write_text("<p>")
    for line in (
        "put page.html prod:/site/",
        "meta prod:/site/page.html owner=ann",
        "cp prod:/site/page.html staging:/file",
        "cp -r prod:/site staging:/copy",
        "sync prod:/site staging:/synced",
        "cp staging:/file back.html",
        "diff back.html prod:/site/page.html",
        "share create prod:/site",
        "history list prod:/site/page.html",
    ):
        assert run(line).code == 0, line
    assert run("cp -n prod:/name staging:/name").code == exit_codes.CONFLICT
    with staging.client() as client:
        for path in ("/file", "/copy/page.html", "/synced/page.html"):
            entry = client.stat(path)
            assert (client.read(path), entry.content_type, entry.metadata["owner"]) == (b"<p>", "text/html", "ann")


def test_lease_run_passes_its_connection_on(run: Run) -> None:
    # In this process, the command would make pytest a subreaper, which keeps the orphans of later tests from exiting.
    command = [*raftfs_command(), "-c", "prod", "lease", "run", "job", "--", *raftfs_command(), "cat", "/name"]
    assert subprocess.check_output(command, env=raftfs_environment(), timeout=120) == b"prod"


def test_shell_keeps_its_token_with_its_cluster(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    run("connection use guest")
    monkeypatch.setattr(
        "sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(b"connection use staging\ncat /name\n")))
    )
    assert run("--token {prod_token} shell").out.endswith("\nprod")


def test_library_uses_the_same_connections(run: Run, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTFS_TOKEN", f"@{cluster.token}")
    with library.connect("staging") as client:
        assert client.read("/name") == b"staging"
    with pytest.raises(ConfigError, match="not both"):
        library.connect(cluster.url, connection="staging")
    pickled = pickle.dumps((library.connect(connection="guest"), fsspec.filesystem("raftfs", connection="guest")))
    connections.file_path().unlink()
    client, filesystem = pickle.loads(pickled)
    with client, pytest.raises(Unauthorized):
        client.read("/name")
    assert (filesystem.client.options.endpoints, filesystem.client.options.token) == ((cluster.url,), None)


def test_session_belongs_to_its_connection(run: Run, cluster: LocalCluster) -> None:
    with cluster.client() as client:
        identity = client.admin.cluster.status().identity
        assert identity is not None
        token = client.admin.tokens.create("ann", ["reader:/"])
    stored_sessions.save(stored_sessions.StoredSession(identity, [cluster.url], None, token, "guest"))
    run("connection create second {prod}")
    assert run("cat guest:/name").out == "prod"
    assert run("cat second:/name").code == exit_codes.DENIED
    run("connection delete guest")
    assert stored_sessions.load_all() == []


def test_managing_connections(run: Run, cluster: LocalCluster) -> None:
    assert cluster.token is not None
    secret = cluster.token.read_text().strip()
    assert run("connection create prod {staging}").code == exit_codes.CONFLICT
    assert run("connection create wrong {prod} --token {staging_token}").code == exit_codes.DENIED
    assert run(f"connection set guest --token {secret}").code == 0
    run("connection use guest")
    assert secret not in run("connection show").out + run("connection list --json").out
    assert [one["name"] for one in json.loads(run("connection ls --json").out)["connections"]] == [
        "guest",
        "prod",
        "staging",
    ]
    assert stat.S_IMODE(connections.file_path().stat().st_mode) == 0o600
    with terminal("n"):
        assert "Continue on connection guest?" in run("cluster settings history_age_s=0").err
    assert "no default" in run("connection rm guest").out
    assert run("connection show guest").code == exit_codes.NOT_FOUND
    connections.file_path().write_text("default = prod")
    assert "cannot read the connections" in run("ls").err


def test_servers_replace_only_their_own_connection(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    first = Connection("dev", ("http://127.0.0.1:1",), saved_by="raftfs dev up")
    second = first._replace(endpoints=("http://127.0.0.1:2",))
    assert save_automatically(first)
    assert save_automatically(second)
    run("connection use dev")
    assert not save_automatically(first)
    assert not save_automatically(first._replace(name="prod"))
    monkeypatch.setenv("XDG_CONFIG_HOME", __file__)  # not a directory
    assert not save_automatically(first)
