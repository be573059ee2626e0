"""The pages and sections that messages, alerts, charts and playbooks name exist, also those of earlier releases.

They are printed as paths in the repository, so a page that is merged into another leaves a file that points there.
"""

import re
import subprocess

import pytest

from tests.support import releases
from tests.support.repository import ROOT

_TROUBLESHOOTING = "docs/operations/troubleshooting.md"
_ANY_PAGE = "docs/*/*.md"
_PAGE = r"docs/[\w/-]+\.md"
_TITLE = r'"([A-Z][^"]+)"'


def lines_about_the_manual(*commit: str) -> str:
    """Return the product's lines that may name the manual, with their neighbors. By default, read the work tree."""
    command = ["git", "grep", "-I", "-h", "-F", "--context=1", "-e", "docs/", "-e", "manual", *commit]
    return subprocess.check_output([*command, "--", "raftfs", "cli", "deploy", ":!*.md"], cwd=ROOT, encoding="utf-8")


def anchor_of(title: str) -> str:
    return re.sub(r"[^\w -]", "", title).lower().replace(" ", "-")


def links_in(source: str) -> set[str]:
    """Return the pages and sections that ``source`` names, as ``PAGE`` or ``PAGE#ANCHOR``."""
    unwrapped = re.sub(r"\s*\n[\s#]*", " ", source)
    text = unwrapped.replace('\\"', '"')
    links = set(re.findall(rf"{_PAGE}(?:#[\w-]+)?", text))
    for title, page in re.findall(rf"{_TITLE} in ({_PAGE})", text):
        links.add(f"{page}#{anchor_of(title)}")
    for title in re.findall(rf"{_TITLE} on the Troubleshooting page", text):
        links.add(f"{_TROUBLESHOOTING}#{anchor_of(title)}")
    for title in re.findall(rf"{_TITLE} in the manual", text):
        links.add(f"{_ANY_PAGE}#{anchor_of(title)}")
    return links


def exists(link: str) -> bool:
    pattern, _, anchor = link.partition("#")
    for page in ROOT.glob(pattern):
        titles = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
        if not anchor or anchor in map(anchor_of, titles):
            return True
    return False


def broken_links(source: str) -> list[str]:
    links = links_in(source)
    assert links
    return sorted(link for link in links if not exists(link))


def test_links_of_this_release_work() -> None:
    if not (ROOT / ".git").exists():
        pytest.skip("not shown: this copy is not a git repository")
    assert broken_links(lines_about_the_manual()) == []


def test_links_of_the_previous_release_work() -> None:
    if not releases.has_release(releases.PREVIOUS):
        pytest.skip("not shown: the history of this copy does not reach back to that release")
    broken = broken_links(lines_about_the_manual(releases.RELEASES[releases.PREVIOUS]))
    # Only comments and docstrings name the design.
    assert [link for link in broken if not link.startswith("docs/design/")] == []


@pytest.mark.parametrize(
    ("message", "right", "wrong"),
    [
        ("see docs/operations/{}.md.", "backup", "backups"),
        ("(docs/operations/backup.md#{})", "restore-files", "restore-all"),
        ('follow \\"{}\\" in\n  # docs/operations/backup.md', "Restore files", "Full disk"),
        ('See "{}" on the\n  Troubleshooting page of the manual', "Full\n  disk", "Restore files"),
        ('see "{}" in the manual', "Full disk", "Empty disk"),
    ],
)
def test_broken_link_is_detected(message: str, right: str, wrong: str) -> None:
    assert broken_links(message.format(right)) == []
    assert len(broken_links(message.format(wrong))) == 1
