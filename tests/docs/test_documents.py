"""All examples of the manual work against real clusters, when the pages are followed in order in one directory."""

from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest

from tests.docs.conftest import ExampleRunner, code_blocks
from tests.docs.manual_pages import PAGES, run_page
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster


MAIN_PAGES = (
    "README.md",
    "docs/reference/http.md",
    "docs/getting-started/tutorial.md",
    "docs/how-to/python.md",
)
"""The pages that CI has time for."""

TESTED_ELSEWHERE = {
    "docs/how-to/ransomware.md": "tests/docs/test_ransomware_page.py",
    "docs/how-to/embedding.md": "tests/embedded/test_guide.py",
    "docs/how-to/django.md": "tests/django/test_storage.py",
    "docs/how-to/fsspec.md": "tests/system/ecosystem/test_libraries.py",
    "docs/how-to/data-sets.md": "tests/system/ecosystem/test_data_sets.py",
    "docs/how-to/testing.md": "tests/testing/test_plugin.py",
    "docs/how-to/recipes.md": "tests/system/s3_clients/test_recipes.py",
    "docs/how-to/smb-sftp.md": "tests/interfaces/mount/test_smb_and_sftp.py",
    "docs/operations/disks.md": "tests/system/operations/test_disk_recipes.py",
    "docs/operations/off-site-backup.md": "tests/system/recovery/test_off_site.py",
    "CHANGELOG.md": "tests/docs/test_damage_checks_page.py",
    "docs/reference/python.md": "signatures, no examples",
}


@pytest.fixture(scope="class")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ExampleRunner]:
    """One directory and one shell for all pages."""
    with closing(ExampleRunner(tmp_path_factory.mktemp("reader"))) as runner:
        yield runner


class TestMainPages:
    @pytest.mark.parametrize("name", MAIN_PAGES)
    def test_examples_work_after_the_preceding_pages(self, name: str, reader: ExampleRunner) -> None:
        run_page(name, reader)


@pytest.mark.deep
class TestAllPages:
    @pytest.mark.parametrize("name", PAGES)
    def test_examples_work_after_the_preceding_pages(self, name: str, reader: ExampleRunner) -> None:
        run_page(name, reader)


def test_each_page_with_examples_is_run() -> None:
    pages = {path.relative_to(ROOT).as_posix(): path for path in [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]}
    run = {"console", "sh", "shell", "bash", "python"}
    with_examples = {
        name
        for name, path in pages.items()
        if any(
            block.language in run and block.skip_reason is None
            for block in code_blocks(path.read_text(encoding="utf-8"))
        )
    }
    assert with_examples == {*PAGES, *TESTED_ELSEWHERE}


def test_python_examples_of_every_page_compile() -> None:
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    found = [(page, block) for page in pages for block in code_blocks(page.read_text(encoding="utf-8"))]
    examples = [(page, block) for page, block in found if block.language == "python"]
    assert len({page for page, _ in examples}) > 5
    for page, block in examples:  # including the examples that are not run
        compile("\n" * (block.line - 1) + block.text, str(page), "exec")


def test_wrong_example_is_detected_against_a_real_cluster(examples: Callable[..., Any]) -> None:
    reader = examples()
    reader.run_command("raftfs dev up --detach --nodes 1", "...", "page.md")
    reader.run("```console\n$ echo true | raftfs put - /a\nsent /a\n$ raftfs cat /a\ntrue\n```\n", "page.md")
    with pytest.raises(AssertionError, match=r"page\.md:2"):
        reader.run("```console\n$ raftfs cat /a\nfalse\n```\n", "page.md")
    with pytest.raises(AssertionError, match="exit code 3"):
        reader.run("```console\n$ raftfs cat /gone\n...\n```\n", "page.md")
