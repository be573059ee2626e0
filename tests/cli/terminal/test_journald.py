"""Lines get a syslog priority exactly if standard error is the stream that systemd names in JOURNAL_STREAM."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import logging
from raftfs.errors import ConfigError
from raftfs_cli.process.serving import set_up_logging
from raftfs_cli.terminal.output import report_error

set_up_logging("DEBUG", "text", "n1")
logging.debug("a")
logging.info("b")
logging.error("two\\nlines")
set_up_logging("DEBUG", "json", "n1")
logging.warning("one\\nline")
logging.critical("c")
report_error(ConfigError("why the server exits"))
"""


@pytest.mark.parametrize("is_journal", [True, False])
def test_priorities(tmp_path, is_journal):
    log = tmp_path / "log"
    with log.open("w") as stderr:
        journal = log.stat() if is_journal else tmp_path.stat()
        environment = os.environ | {"JOURNAL_STREAM": f"{journal.st_dev}:{journal.st_ino}"}
        subprocess.run([sys.executable, "-c", PROGRAM], stderr=stderr, env=environment, check=True)
    prefixes = [line[:3] for line in log.read_text().splitlines() if line.startswith("<")]
    assert prefixes == (["<7>", "<6>", "<3>", "<3>", "<4>", "<2>", "<3>"] if is_journal else [])
