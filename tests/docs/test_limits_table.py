"""The troubleshooting page explains each label of the wait metric."""

import fnmatch
import re

from tests.support.repository import ROOT


def rows_of_section(page, heading):
    section = (ROOT / "docs" / page).read_text(encoding="utf-8").partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    _, _, *rows = (line.strip("|").split("|") for line in section.splitlines() if line.startswith("|"))
    return rows


def find_all(directory, pattern):
    sources = (path.read_text(encoding="utf-8") for path in (ROOT / directory).rglob("*.py"))
    return {name for source in sources for name in re.findall(pattern, source)}


def quoted(cell):
    return re.findall(r"`([^`]+)`", cell)


def test_each_label_has_a_remedy():
    labels = find_all("raftfs", r'waits_at\("(\w+)"\)')
    remedies = rows_of_section("operations/troubleshooting.md", "Slow uploads or downloads")
    matches = [fnmatch.filter(labels, pattern) for row in remedies for pattern in quoted(row[0])]
    assert all(matches)
    assert sorted(label for match in matches for label in match) == sorted(labels)
