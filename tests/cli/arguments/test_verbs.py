"""``raftfs NOUN VERB``: each verb against a real server, and its synonyms."""

import json
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from raftfs import AsyncClient
from raftfs.testing import LocalCluster
from raftfs_cli.commands.files import trash
from raftfs_cli.dispatch import app
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs
from tests.interfaces.mount.conftest import skip_unless_mountable


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        yield cluster


class _Cli:
    def __init__(self, raftfs: Raftfs) -> None:
        self._raftfs = raftfs

    def code(self, line: str) -> int:
        return self._raftfs(*line.split()).code

    def text(self, line: str) -> str:
        done = self._raftfs(*line.split())
        assert done.code == exit_codes.OK, done
        return done.out

    def json(self, line: str) -> Any:
        return json.loads(self.text(f"{line} --json"))

    def write(self, path: str, *versions: str) -> None:
        for content in versions:
            Path("upload").write_text(content)
            self.text(f"put upload {path}")


@pytest.fixture
def cli(raftfs: Raftfs) -> _Cli:
    return _Cli(raftfs)


@pytest.mark.parametrize(
    ("group", "word", "verb"),
    [
        ("bucket", "ls", "list"),
        ("bucket", "info", "show"),
        ("bucket", "add", "create"),
        ("bucket", "rm", "delete"),
        ("cluster", "add", "add"),
        ("cluster", "info", "status"),
        ("history-policy", "remove", "delete"),
        ("ilm", "add", "set"),
        ("lifecycle", "remove", "delete"),
        ("share", "revoke", "delete"),
        ("token", "delete", "revoke"),
        ("user", "edit", "set"),
        ("dev", "create", None),
        ("trash", "delete", None),
    ],
)
def test_groups_accept_synonyms_where_the_word_is_free(group: str, word: str, verb: str | None) -> None:
    root: Any = typer.main.get_group(app)
    found = root.commands[group].get_command(None, word)
    assert (found and found.name) == verb


def test_history_lists_restores_and_deletes_versions(cli: _Cli) -> None:
    cli.write("/history/a", "1", "2", "3")
    third, _, first = [one["at"] for one in cli.json("history ls /history/a")["versions"]]
    cli.text(f"history restore /history/a /history/b --revision {first}")
    assert cli.text("cat /history/b") == "1"
    assert cli.code("history delete /history/a") == exit_codes.USAGE
    cli.text(f"history delete /history/a --revision {third}")
    assert cli.text("cat /history/a") == "2"
    cli.text(f"history rm /history/a --revision {first}")
    assert len(cli.json("history list /history/a")["versions"]) == 1


def test_share_creates_lists_and_deletes(cli: _Cli) -> None:
    cli.write("/share/a", "a")
    link = cli.json("share create /share/a --expires 1h")["link"]
    (entry,) = cli.json("share --timeout 20 list")["shares"]
    assert entry["expires_ms"] - entry["created_ms"] == pytest.approx(3_600_000, abs=1)
    assert cli.json(f"share delete {link}") == {"revoked": link}
    assert cli.json("share list") == {"shares": []}
    assert cli.json("share revoke-acls /share") == {"path": "/share", "revoked_acls": 0}


@pytest.mark.parametrize(
    ("word", "command"),
    [("undelete", "trash restore"), ("follow", "replicate"), ("fsck", "cluster fsck"), ("rule", "lifecycle set")],
)
def test_likely_guess_names_the_command(raftfs: Raftfs, word: str, command: str) -> None:
    done = raftfs(word, "/a")
    assert done.code == exit_codes.USAGE
    assert f"use `raftfs {command}`" in done.err


def test_trash_lists_and_restores(cli: _Cli, raftfs: Raftfs) -> None:
    cli.write("/trash/a", "a")
    cli.text("rm /trash/a")
    assert cli.text("trash list /trash").split()[-1] == "/trash/a"
    cli.text("trash restore /trash/a")
    assert cli.text("cat /trash/a") == "a"
    assert "use --replace" in raftfs("trash", "restore", "/trash/a", "--at", "0s").err


def test_restore_does_not_give_a_file_the_name_of_another_deleted_one(cli: _Cli, raftfs: Raftfs) -> None:
    cli.write("/two/a", "a")
    cli.write("/two/b", "b")
    cli.text("rm /two/a /two/b")
    for options in ([], ["--replace"]):
        refused = raftfs("trash", "restore", "/two/a", "/two/b", *options)
        assert refused.code != 0
        assert "`raftfs trash restore /two/a` and `raftfs trash restore /two/b`" in refused.err
    assert cli.json("ls /two")["entries"] == []


def test_trash_empty_keeps_the_history_of_paths_in_use(cli: _Cli) -> None:
    for name in ("again", "left", "tree/both", "tree/only"):
        cli.write(f"/in-use/{name}", "old")
    cli.text("rm /in-use/again /in-use/left")
    for name in ("again", "left", "new/both"):
        cli.write(f"/in-use/{name}", "new")
    cli.text("mv /in-use/left /in-use/arrived")
    cli.text("history restore /in-use/new /in-use/tree --at now --replace")
    listed = [one["path"] for one in cli.json("trash list /in-use")["entries"]]
    assert listed == ["/in-use/tree", "/in-use/left", "/in-use/again"]
    done = cli.json("trash empty /in-use --yes")
    assert done["deleted"] == ["/in-use/left", "/in-use/tree/only"]
    assert done["in_use"] == ["/in-use/again", "/in-use/tree/both"]
    for path in done["in_use"]:
        assert len(cli.json(f"history list {path}")["versions"]) == 2
    assert cli.text("cat /in-use/arrived") == "new"


def test_trash_empty_deletes_only_deleted_files_below_the_path(cli: _Cli, raftfs: Raftfs) -> None:
    for name in ("gone", "live", "back", "copied", "moved", "dir/sub/gone", "reused/a", "restored/a"):
        cli.write(f"/empty/{name}", "old", "new")
    cli.write("/empty-not/a", "a")
    cli.text("mv /empty/moved /empty/arrived")
    cli.write("/empty/moved", "other")
    cli.text("rm -r /empty/gone /empty/back /empty/copied /empty/moved /empty/dir /empty/reused /empty/restored")
    cli.text("rm /empty-not/a")
    cli.text("trash restore /empty/back")
    cli.text("trash restore /empty/copied /empty/copy")
    cli.text("trash restore /empty/restored /empty/elsewhere")
    cli.write("/empty/reused/a", "new")
    expected = [f"/empty/{name}" for name in ("dir/sub/gone", "gone", "moved")]

    assert cli.code("trash empty /empty --json") == raftfs("trash", "empty", "", "--yes").code == exit_codes.USAGE
    assert sorted(cli.json("trash empty /empty --dry-run")["deleted"]) == expected
    assert cli.json("trash empty /empty --yes")["deleted"] == expected
    for path in expected:
        assert cli.code(f"history list {path}") == exit_codes.NOT_FOUND
        assert cli.code(f"stat {path}") == exit_codes.NOT_FOUND
    for name in ("live", "back", "copy", "arrived", "reused/a", "elsewhere/a"):
        assert cli.text(f"cat /empty/{name}") == "new"
    assert len(cli.json("history list /empty/live")["versions"]) == 2
    assert cli.json("trash empty /empty --yes")["deleted"] == []
    cli.text("trash restore /empty-not/a")


async def test_trash_empty_spares_a_file_that_is_restored_at_the_last_moment(cluster: LocalCluster) -> None:
    async with AsyncClient(cluster.url) as client:
        delete = client.history.delete

        async def restore_then_delete(path: Any, *args: Any, **kwargs: Any) -> Any:
            await client.trash.restore(path)
            return await delete(path, *args, **kwargs)

        client.history.delete = restore_then_delete
        await client.write("/race/a", b"only copy", parents=True)
        await client.remove("/race/a")
        found = await trash._find_deleted_files("/race", client)
        assert [*found] == ["/race/a"]
        done = trash._Outcome()
        await trash._delete_file(client, "/race/a", found["/race/a"], done)
        assert done.deleted == []
        assert await client.read("/race/a") == b"only copy"


def test_trash_empty_reports_what_stays(cli: _Cli, raftfs: Raftfs) -> None:
    cli.text("mb locked --object-lock")
    cli.write("/locked/held", "a")
    cli.write("/locked/free", "a")
    cli.text("retention hold /locked/held")
    cli.text("snapshot create before-emptying")
    cli.text("rm /locked/held /locked/free")
    done = raftfs("trash", "empty", "/locked", "--yes", "--json")
    assert done.code == exit_codes.FAILURE
    outcome = json.loads(done.out)
    assert outcome["deleted"] == list(outcome["retained"]) == ["/locked/free"]
    assert list(outcome["locked"]) == ["/locked/held"]
    cli.text("snapshot rm before-emptying")


def test_snapshot_restore_rolls_back(cli: _Cli) -> None:
    cli.write("/rollback/a", "old")
    cli.text("snapshot add good")
    cli.write("/rollback/a", "new")
    cli.text("snapshot restore /rollback --at good")
    assert cli.text("cat /rollback/a") == "old"


def test_lifecycle_rules_are_set_disabled_enabled_and_deleted(cli: _Cli) -> None:
    cli.text("mb logs")
    cli.text("lifecycle set /logs --expire 7d --prefix a/ --id a")
    cli.text("ilm add /logs --expire 7d --prefix b/ --id b")
    assert [one["enabled"] for one in cli.json("lifecycle disable /logs a")["rules"]] == [False, True]
    assert cli.code("lifecycle disable /logs c") == exit_codes.NOT_FOUND
    assert [one["enabled"] for one in cli.json("lifecycle enable /logs")["rules"]] == [True, True]
    assert cli.json("lifecycle delete /logs --id a")["removed"] == ["a"]
    assert cli.json("lifecycle remove /logs")["removed"] == ["b"]
    cli.text("rb logs")
    assert cli.code("bucket info logs") == exit_codes.NOT_FOUND


def test_secret_to_only_writes_and_secret_from_only_reads(cli: _Cli) -> None:
    for name, options in (("token", ""), ("s3key", "--s3")):
        assert cli.json(f"token create {name} {options} --secret-to {name}")["file"] == name
        secret = Path(name).read_text()
        assert stat.S_IMODE(Path(name).stat().st_mode) == 0o600
        assert cli.code(f"token create other {options} --secret-to {name}") != exit_codes.OK
        assert Path(name).read_text() == secret
        assert secret.strip() not in cli.text(f"token create {name} {options} --secret-from {name} --replace")
    assert cli.code("token create token --secret-to unused") == exit_codes.CONFLICT
    assert cli.code("token create other --secret-from unused") == exit_codes.USAGE
    assert cli.code("token create other --secret-from token --secret-to unused") == exit_codes.USAGE
    assert cli.code("token create other --personal --issuer --secret-to unused") == exit_codes.USAGE
    assert not Path("unused").exists()
    assert cli.text("token generate generated") == cli.text("token generate generated")
    cli.text("token create generated --secret-from generated")
    assert sorted(one["name"] for one in cli.json("token ls")) == ["generated", "s3key", "token"]


def test_replicate_fails_over_and_back(cli: _Cli) -> None:
    with LocalCluster(nodes=1) as first, LocalCluster(nodes=1) as second:
        a, b = first.url, second.url
        Path("upload").write_text("a")
        cli.text(f"put upload /data/a -e {a}")
        assert cli.code(f"replicate run {a} --to {b} --once") == exit_codes.USAGE
        assert cli.json(f"replicate run {a} {b} /data --once")["paths"] == ["/data"]
        assert "replication lag: zero" in cli.text(f"replicate status --from {a} --to {b}")
        assert cli.json(f"replicate purge-withheld --to {b}") == {"erased": 0}
        assert cli.code(f"put upload /data/b -e {b}") != exit_codes.OK
        assert "is promoted" in cli.text(f"replicate promote --from {a} --to {b}")
        assert cli.json(f"replicate restore-withheld /data --to {b}") == {"restored": 0}
        cli.text(f"put upload /data/b -e {b}")
        cli.text(f"replicate failback --from {b} --to {a} --once")
        assert cli.text(f"ls /data -e {a}") == "a\nb\n"
        (lag,) = cli.json(f"replicate status --from {b}")["lags"]
        assert cli.json(f"replicate forget {lag['target']} --from {b}") == {"lags": []}
        cli.text(f"replicate stop --from {b} --to {a}")
        cli.text(f"put upload /data/c -e {a}")


def test_mount_status_and_umount(
    cli: _Cli, process: Callable[..., CliResult], home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    skip_unless_mountable()
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))
    assert cli.text("mount status") == cli.text("mount --status") == "all files are saved\n"
    Path("status").mkdir()
    assert cli.code("umount status") == exit_codes.USAGE
    assert process("mount", "status").out == "all files are saved\n"
    assert cli.code("mount status -o ro") == exit_codes.USAGE
    assert process("mount", "./status").code == exit_codes.OK
    try:
        with Path("status/mounted").open("w") as file:
            file.write("a")
            assert cli.code("umount status") != exit_codes.OK
        assert cli.json("mount status status") == {"unsaved": []}
    finally:
        assert cli.json("umount status") == {"unmounted": "status", "unsaved": []}
    assert not Path("status/mounted").exists()
    assert cli.text("cat /mounted") == "a"


def test_cluster_has_the_maintenance_commands(cli: _Cli) -> None:
    cli.text("cluster fsck")
