"""The changelog, manual page and shell completions of the Debian package, checked with the tools that read them."""

import gzip
import os
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

import raftfs
from scripts.debian import COMPLETIONS, changelog, write_help
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

MARKDOWN = """# Changelog

## 0.2.0

**Fixed**

- [Sync](docs/sync.md) handles
  `**/*.txt`.
- **Mounts** start.

## 0.1.2

Released 2026-01-02.
"""


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("package")
    write_help(folder)
    return folder


def run(*command: str | Path) -> str:
    """Return the output of a tool, which must succeed without warnings."""
    if not shutil.which(command[0]):
        skip_unsupported(f"that {command[0]}, which is not installed, reads the package's files")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(command, env=os.environ | {"PATH": path}, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_markdown_is_converted_to_a_debian_changelog() -> None:
    assert changelog(MARKDOWN, datetime(2026, 3, 4, tzinfo=UTC)) == (
        "raftfs (0.2.0) unstable; urgency=medium\n\n"
        "  [ Fixed ]\n\n  * Sync handles `**/*.txt`.\n  * Mounts start.\n\n"
        " -- raftfs <raftfs@example.org>  Wed, 04 Mar 2026 00:00:00 +0000\n\n"
        "raftfs (0.1.2) unstable; urgency=medium\n\n"
        "  * Released 2026-01-02.\n\n"
        " -- raftfs <raftfs@example.org>  Fri, 02 Jan 2026 00:00:00 +0000\n"
    )


def test_the_upgrade_steps_are_installed_unchanged(tree: Path) -> None:
    installed = gzip.decompress((tree / "usr/share/doc/raftfs/CHANGELOG.md.gz").read_bytes())
    assert installed == (ROOT / "CHANGELOG.md").read_bytes()


def test_the_changelog_starts_with_the_current_version(tree: Path) -> None:
    file = tree / "usr/share/doc/raftfs/changelog.gz"
    assert gzip.decompress(file.read_bytes()).startswith(f"raftfs ({raftfs.__version__}) ".encode())
    assert run("dpkg-parsechangelog", "--all", "--file", file, "--show-field", "Version") == f"{raftfs.__version__}\n"


def test_the_manual_page_has_subcommands_and_options(tree: Path, tmp_path: Path) -> None:
    source = tmp_path / "raftfs.1"
    source.write_bytes(gzip.decompress((tree / "usr/share/man/man1/raftfs.1.gz").read_bytes()))
    text = run("groff", "-man", "-ww", "-Tutf8", "-P-cbou", source)
    for expected in ("raftfs put [OPTIONS]", "raftfs cluster status [OPTIONS]", "--endpoint", "--max-delete"):
        assert expected in text
    assert "Unknown outcome" in text.partition("EXIT STATUS")[2]
    assert "raftfs replicate run" in text
    assert "raftfs follow" not in text


def test_bash_completes_a_command(tree: Path) -> None:
    script = 'source "$0"; COMP_WORDS=(raftfs clus); COMP_CWORD=1; _raftfs_completion raftfs; echo "${COMPREPLY[@]}"'
    assert run("bash", "-c", script, tree / COMPLETIONS["bash"]) == "cluster\n"


def test_zsh_completes_a_command_at_the_first_tab(tree: Path) -> None:
    file = tree / COMPLETIONS["zsh"]
    assert file.read_text().startswith("#compdef raftfs\n")
    stubs = 'compdef() { }; _arguments() { print -r -- "$@" }'
    script = f"{stubs}; fpath=($0); words=(raftfs clus); CURRENT=2; autoload _raftfs; _raftfs"
    assert '"cluster"' in run("zsh", "-fc", script, file.parent)


def test_fish_completes_a_command(tree: Path) -> None:
    script = "source $argv[1]; complete --do-complete 'raftfs clus'"
    assert run("fish", "--no-config", "-c", script, tree / COMPLETIONS["fish"]).split()[0] == "cluster"
