"""No command takes a remote location for a local path, or for a path in the current cluster."""

import inspect
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, get_args

import pytest
import typer

from raftfs.testing import LocalCluster
from raftfs_cli.dispatch import app
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs

SPELLINGS: Final = ("s3://bucket/key", "prdo:/x", "prdo:x", "prdo:", "me@host:dir", "s3:host/bucket")

LINES: Final = {
    "put arguments": ["put {}", "put file {}", "put -r file {} /to/"],
    "get arguments": ["get {}", "get {} out", "get /dir/file {}", "get -r /dir {}"],
    "cp arguments": ["cp /dir/file {}", "cp {} /to", "cp file {}", "cp raftfs:/dir/file {}", "cp {} raftfs:/to"],
    "mv arguments": ["mv /dir/file {}", "mv {} /to"],
    "sync source": ["sync {} raftfs:/to", "sync --both {} raftfs:/dir"],
    "sync target": ["sync raftfs:/dir {}", "sync --both raftfs:/dir {}", "sync . {}"],
    "diff old": ["diff {}", "diff {} raftfs:/dir"],
    "diff new": ["diff /dir {}", "diff raftfs:/dir {}"],
    "append source": ["append {} /to"],
    "ls listed": ["ls {}"],  # these two have a fast path without the parser
    "cat sources": ["cat {}"],
    "share delete share": ["share delete {}"],
    "backup create target": ["backup create {}", "backup create {}/full.tar"],
    "mount words": ["mount {}", "mount raftfs:/ {}", "mount status {}"],
    "mount options": ["mount raftfs:/ mnt -o cache_dir={}"],
}
"""For each parameter that its command checks, because its meaning depends on others: command lines that use it."""

OTHER_METAVARS: Final = """
    AGE BUCKET BUCKET:SETTING CLAIM=VALUE COMMAND CREATOR DURATION FIELD HOST HOST:PORT ID KEY KEY=VALUE KIND LABEL N
    NAME NAME=FORMAT NAME=NUMBER NAME=URL OPTION ORIGIN PARENT PATTERN PERIOD PERSON POD POLICY PROVIDER:CLAIM=VALUE
    PROVIDER:SUB REVISION SIZE TEXT TIME TIMES=SIZE TOKEN TOPIC|COMMAND TYPE UNTIL URL USER VARIABLE WHAT +-N +-TIME
"""
"""The placeholders of values that are not paths."""

OTHER_PARAMETERS: Final = frozenset({
    "ls glob", "trash list glob", "put content_type", "changes author", "undo author", "dev kill signal_name",
    "replicate forget name", "certs ca name", "certs issue name", "s3 run domain", "s3 run region",
    "webdav run host_name", "csi volumes namespace", "frontend run listen", "frontend run node",
    "frontend run host_name",
    # A permission's path must start with a slash, and `replicate run` takes any other word with a colon for a cluster.
    "token create grants", "binding create grants", "kubernetes prepare directory",
    "replicate run words",
    # These only read a file, whose name is a part of their value.
    "connection create jwt", "connection set jwt", "login jwt", "s3 run notify_token", "kubernetes prepare token_files",
})  # fmt: skip


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster:
        with cluster.client() as fs:
            fs.write("/dir/file", b"stored", parents=True)
        yield cluster


def all_commands() -> Iterator[tuple[str, Any]]:
    """Yield each command once, under its first name."""
    root: Any = typer.main.get_group(app)
    found = {}
    for word, command in root.commands.items():
        named = {f"{word} {verb}": one for verb, one in getattr(command, "commands", {}).items()} or {word: command}
        for name, one in named.items():
            found.setdefault(inspect.unwrap(one.callback), (name, one))
    yield from found.values()


def takes_text(kind: Any) -> bool:
    return kind in (str, Path) or any(map(takes_text, get_args(kind)))


def parser_rejects(command: Any, parameter: Any, word: str) -> bool:
    if parameter.param_type_name == "argument":
        arguments = [one for one in command.params if one.param_type_name == "argument"]
        words = ["name"] * arguments.index(parameter) + [word]
    else:
        words = [parameter.opts[0], word]
    try:
        command.make_context(command.name, words)
    except (typer.TyperException, ValueError) as error:
        return "of that name" in str(error)
    return False


def test_every_parameter_that_may_be_a_path_rejects_remote_spellings() -> None:
    unchecked = []
    seen = set()
    for name, command in all_commands():
        declared = inspect.signature(command.callback, eval_str=True).parameters
        for parameter in command.params:
            key = f"{name} {parameter.name}"
            seen.add(key)
            if not takes_text(declared[parameter.name].annotation) or key in LINES or key in OTHER_PARAMETERS:
                continue
            metavar = (parameter.metavar or "").replace("[", "").replace("]", "").removeprefix("-- ").rstrip(".")
            if metavar not in OTHER_METAVARS.split() and not all(
                parser_rejects(command, parameter, w) for w in SPELLINGS
            ):
                unchecked.append(key)
    assert unchecked == []
    assert {*LINES, *OTHER_PARAMETERS} - seen == set()


@pytest.mark.parametrize("has_connection", [False, True])
def test_commands_reject_remote_spellings_and_change_nothing(
    raftfs: Raftfs, cluster: LocalCluster, home: Path, monkeypatch: pytest.MonkeyPatch, has_connection: bool
) -> None:
    monkeypatch.setenv("RAFTFS_CONFIG_DIR", str(home / "config"))
    if has_connection:
        assert raftfs("connection", "create", "prod", cluster.url).code == exit_codes.OK
    Path("file").write_text("local")
    local = sorted(home.rglob("*"))
    with cluster.client() as fs:
        revision = fs.revision()
        for line in (line for lines in LINES.values() for line in lines):
            for word in SPELLINGS[:3] if has_connection else SPELLINGS:
                done = raftfs(*line.format(word).split())
                assert (done.code, "of that name" in done.err) == (exit_codes.USAGE, True), (line, word, done)
        for line in (
            "get -r /dir raftfs:",
            "lease run prdo:/x -- true",
            "mount prdo:/x .",
            "mount s3://bucket .",
            "replicate run --to b: a:/",
        ):
            assert raftfs(*line.split()).code == exit_codes.USAGE, line
        assert fs.revision() == revision
    assert sorted(home.rglob("*")) == local


def test_the_shell_rejects_remote_spellings(process: Callable[..., CliResult], home: Path) -> None:
    Path("file").write_text("local")
    lines = ["put file prdo:/x", "UPLD file prdo:x", "DWLD /dir/file s3://bucket/key", "LIST prdo:", "DELF prdo:x\nYes"]
    done = process("shell", stdin="\n".join(lines))
    assert (done.code, done.err.count("of that name")) == (exit_codes.USAGE, len(lines))
    assert [path.name for path in home.iterdir()] == ["file"]


def test_literal_and_ordinary_names_with_colons_work(raftfs: Raftfs, process) -> None:
    Path("notes:v2.txt").write_text("notes")
    for line in (
        "put notes:v2.txt /prdo:/",  # as `put *` passes it
        "put notes:v2.txt log-14:30.txt",
        "get log-14:30.txt 2026-12-30T14:30:00",
        "get -r /prdo:",
        "get /prdo:/notes:v2.txt ./s3:/bucket/",
        "sync raftfs:prdo: ./host:dir",
        "sync host:dir raftfs:/copy",
    ):
        done = raftfs(*line.split())
        assert done.code == exit_codes.OK, (line, done)
    for name in ("2026-12-30T14:30:00", "prdo:/notes:v2.txt", "s3:/bucket/notes:v2.txt", "host:dir/notes:v2.txt"):
        assert Path(name).read_text() == "notes"
    assert raftfs("cat", "/copy/notes:v2.txt").out == "notes"
    assert process("lease", "run", "job:nightly", "--", "true").code == exit_codes.OK


@pytest.mark.parametrize(("word", "literal"), [("s3://backups/nightly", "./s3:/backups/nightly"), ("nas:b", "./nas:b")])
def test_backups_in_a_directory_with_a_remote_name_stay_reachable(raftfs: Raftfs, word: str, literal: str) -> None:
    for verb in ("create", "verify", "list", "prune --keep 1", f"restore --path /dir --to /restored-{len(word)}"):
        assert raftfs("backup", *verb.split(), literal).code == exit_codes.OK
        done = raftfs("backup", *verb.split(), word)
        assert done.code == exit_codes.USAGE
        assert f"A local path of that name exists; to use it, write {literal}" in done.err
