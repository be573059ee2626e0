"""The scripts of the changelog's checks for damage list the shares that need a review, and no others."""

import pytest

from tests.docs.conftest import code_blocks
from tests.support.repository import ROOT

pytestmark = [pytest.mark.cluster, pytest.mark.deep]

NAME = "CHANGELOG.md"
SETUP = """
raftfs dev up --auth --nodes 1 --detach --dir checked --port 7400
export RAFTFS_TOKEN=@checked/token
echo text > file
raftfs put file /kept
raftfs put file /saved
raftfs token create author writer:/ --secret-to author.token
RAFTFS_TOKEN=@author.token raftfs share create /kept
raftfs share create /saved
raftfs put file /new
raftfs mv /new /saved
"""


def test_scripts_list_only_the_share_of_a_newer_file(examples):
    links, entries = [block.text for block in code_blocks((ROOT / NAME).read_text()) if block.language == "sh"]
    runner = examples()
    for command in SETUP.strip().splitlines():
        runner.run_command(command, "...", "the setup")
    runner.run_command(links, "", NAME)
    runner.run_command(entries, "... /saved", NAME)
