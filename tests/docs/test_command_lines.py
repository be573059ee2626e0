"""Each ``raftfs ...`` in the manual and in messages is one that the parser accepts, in today's spelling. Those in the
manual of the last release still mean the same. Nothing is executed."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftfs_cli.terminal import help_text
from tests.support import command_examples, command_parser, releases
from tests.support.command_examples import Example
from tests.support.repository import ROOT

FILES_WITH_ALIASES = (
    # These tell the users of earlier releases what has been renamed.
    "CHANGELOG.md",
    "docs/reference/cli.md",
    "docs/design/",
)

EXEMPT = {
    ("container",),  # the image's command, which never reaches the parser
    ("ls", "prod:/reports"),  # valid only after the example has saved that connection
    ("ls", "local:/"),  # `raftfs serve` has just saved that one
    ("mount", "--status"),  # for the pod of a volume's mounter, which keeps its old image after an upgrade
}

SOURCES = {
    "pages": ("*.md", "docs/**/*.md", "deploy/**/*.md"),
    "alerts and charts": ("deploy/**/alerts.yml", "deploy/**/NOTES.txt", "deploy/**/values.yaml"),
    "dashboard": ("raftfs/server/dashboard/static/**/*.html",),
}

OTHER_FILES_WITH_MESSAGES = ("deploy/**/*.py", "deploy/**/*.yml", "raftfs/server/dashboard/static/**/*.js")

FILES_WITH_OTHER_OPTIONS = (
    "raftfs/server/api/access/share_pages.py",  # CSS variables
)

UNLISTED_OPTIONS = {
    # These are options of Helm and mc.
    "cli/kubernetes/jobs.py": {"--no-hooks"},
    "cli/terminal/help_topics.py": {"--remove"},
}


def problems(examples: Iterable[Example], *, allow_aliases: bool = False) -> Iterator[str]:
    for words, is_complete in dict.fromkeys(examples):
        line = " ".join(["raftfs", *words])
        try:
            steps = command_parser.parse(words, is_complete=is_complete)
        except command_parser.Rejected as error:
            yield f"`{line}`: {error}"
            continue
        if not allow_aliases:
            yield from (f"`{line}`: {alias} is a hidden alias" for alias in command_parser.aliases(steps))


def problems_in_file(path: Path) -> list[str]:
    name = path.relative_to(ROOT).as_posix()
    examples = [example for example in command_examples.in_file(path) if example.words not in EXEMPT]
    return [f"{name}: {each}" for each in problems(examples, allow_aliases=name.startswith(FILES_WITH_ALIASES))]


@pytest.mark.deep
@pytest.mark.parametrize("patterns", SOURCES.values(), ids=list(SOURCES))
def test_command_lines_parse_and_use_no_hidden_alias(patterns: tuple[str, ...]) -> None:
    paths = sorted(path for pattern in patterns for path in ROOT.glob(pattern))
    assert paths
    found = [problem for path in paths for problem in problems_in_file(path)]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("page", "problem"),
    [
        ("Run `raftfs\nforgot PATH`.", "unknown command 'forgot'"),
        ("Run `raftfs snapshot make NAME`.", "unknown command 'make'"),
        ("Run `raftfs ls [--lung]`.", "--lung"),
        ("```console\n$ raftfs cat /a | sudo -u raftfs raftfs stat \\\n  /a /b > out\n```", "surplus arguments ['/b']"),
        ('```console\n$ echo "$(raftfs stat)"\n```', "is missing"),
        ("```sh\nkubectl -n raftfs exec pod -- raftfs put --ack some a\n```", "invalid value 'some'"),
        ("```ini\nExecStart=/usr/bin/raftfs ls --lung\n```", "--lung"),
        ("Run `raftfs mb NAME`.", "mb is a hidden alias"),
        ("Run `raftfs snapshot rm NAME`.", "rm is a hidden alias"),
        ("Run `raftfs mount --status`.", "--status is a hidden alias"),
    ],
)
def test_wrong_command_line_is_detected(page: str, problem: str) -> None:
    (found,) = problems(command_examples.in_markdown(page))
    assert problem in found


def modules() -> list[Path]:
    return sorted([*ROOT.glob("cli/**/*.py"), *ROOT.glob("raftfs/**/*.py")])


def listed_options(command: Any) -> set[str]:
    """Return the options in the help of a command and of its visible subcommands."""
    labels = " ".join(row.name for row in help_text.parameter_help_rows(command, command.params))
    options = {"--help", *labels.replace(",", " ").split()}
    for subcommand in getattr(command, "commands", {}).values():
        if not subcommand.hidden:
            options |= listed_options(subcommand)
    return options


def test_messages_recommend_only_listed_commands() -> None:
    others = [path for pattern in OTHER_FILES_WITH_MESSAGES for path in ROOT.glob(pattern)]
    found = [problem for path in modules() + others for problem in problems_in_file(path)]
    assert not found, "\n".join(found)


def test_messages_name_only_listed_options() -> None:
    listed = listed_options(command_parser.program())
    unlisted = {}
    for path in modules():
        name = path.relative_to(ROOT).as_posix()
        if name.startswith(FILES_WITH_OTHER_OPTIONS):
            continue
        named = set(command_examples.options_in_python(path.read_text(encoding="utf-8")))
        if named - listed:
            unlisted[name] = named - listed
    assert unlisted == UNLISTED_OPTIONS


@pytest.mark.parametrize(
    "source",
    [
        'f"{path} does not exist: run `raftfs " "mb`"',
        'f"to create it, run: raftfs mb {path}; then try again"',
        '"create the bucket (raftfs mb)"',
    ],
)
def test_hidden_command_in_a_message_is_detected(source: str) -> None:
    (found,) = problems(command_examples.in_python(source))
    assert "mb is a hidden alias" in found


def test_hidden_option_in_a_message_is_detected() -> None:
    named = set(command_examples.options_in_python('"use --forget with --as-replicator"'))
    assert named - listed_options(command_parser.program()) == {"--forget"}


def changes_of_meaning(example: Example, meant: dict[str, Any]) -> Iterator[str]:
    means = command_parser.meaning(example.words, is_complete=example.is_complete)
    if list(example.words) == meant["commands"][1:] == means.get("commands", [])[1:] and not example.is_complete:
        return  # only the name of a command, which may have become a group
    for key in meant | means:
        if meant.get(key) != means.get(key):
            yield f"`raftfs {' '.join(example.words)}`: {key} was {meant.get(key)}, and is {means.get(key)}"


@pytest.mark.cluster
def test_command_lines_of_the_previous_release_mean_the_same(tmp_path: Path) -> None:
    releases.extract_release(releases.PREVIOUS, tmp_path)
    releases.extract_files(releases.PREVIOUS, tmp_path, "README.md", "docs")
    shutil.rmtree(tmp_path / "docs/design")  # it is not for users
    reference = tmp_path / "docs/reference/cli.md"
    taught, _, _ = reference.read_text().partition("\n## Aliases")
    reference.write_text(taught)
    examples = sorted({each for page in tmp_path.rglob("*.md") for each in command_examples.in_file(page)})
    run_release = partial(subprocess.check_output, env=os.environ | {"PYTHONPATH": str(tmp_path)}, text=True)
    package = run_release([sys.executable, "-P", "-c", "import raftfs_cli; print(raftfs_cli.__file__)"])
    assert package.startswith(str(tmp_path)), "this is not the parser of that release"
    printed = run_release([sys.executable, "-P", command_parser.__file__], input=json.dumps(examples))
    released = dict(zip(examples, json.loads(printed), strict=True))
    accepted = {example: meant for example, meant in released.items() if "rejected" not in meant}
    assert len(accepted) > 0.95 * len(examples) > 300
    changes = [change for example, meant in accepted.items() for change in changes_of_meaning(example, meant)]
    assert not changes, "\n".join(changes)
