"""Each recipe of docs/how-to/recipes.md stores something through a gateway with access control."""

import importlib.util
import os
import re
from collections.abc import Iterator

import pytest

from raftfs import Client
from tests.docs.conftest import code_blocks
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT
from tests.system.s3_clients.conftest import CLIENTS_DIR, Shell

_, *SECTIONS = (ROOT / "docs" / "how-to" / "recipes.md").read_text(encoding="utf-8").split("\n## ")
RECIPES = {section.partition("\n")[0]: section for section in SECTIONS}


@pytest.fixture
def bucket(fs: Client) -> Iterator[str]:
    fs.mkdir("/uploads")
    yield "/uploads"
    fs.remove("/uploads", recursive=True)


def require_program(run: Shell, title: str) -> None:
    """Skip unless the program that the title starts with is installed."""
    program = re.split("[ -]", title)[0].lower()
    version = run(f"{program} version" if program == "restic" else f"{program} --version")
    if program == "mc" and "MinIO" not in version:  # Midnight Commander has the same name
        skip_unsupported("MinIO's mc is not installed: scripts/clients.sh needs micromamba")
    if program == "s3fs" and not os.access("/dev/fuse", os.R_OK | os.W_OK):
        skip_unsupported("s3fs needs /dev/fuse")


@pytest.mark.parametrize("title", RECIPES)
def test_recipe(title: str, run: Shell, fs: Client, bucket: str) -> None:
    (block,) = code_blocks(RECIPES[title])
    (run.directory / "recipe").write_text(block.text, encoding="utf-8")
    if block.language == "python":
        for package in re.findall(r"^(?:from|import) (\w+)", block.text, re.MULTILINE):
            if importlib.util.find_spec(package) is None:
                skip_unsupported(f"{package} is not installed: `make test-clients` installs it")
        run("python recipe")
    elif block.language == "javascript":
        if not (CLIENTS_DIR / "javascript.installed").exists():
            skip_unsupported("the SDKs for JavaScript are not installed: scripts/clients.sh needs npm")
        run("node recipe")
    else:
        require_program(run, title)
        run("bash -e recipe")
    assert [entry for entry in fs.glob(f"{bucket}/**") if entry.type == "file"]
