"""A node that acknowledges log entries that are only in the page cache."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from skipped_fsync import Forgetful, run

run(Forgetful(data=lambda path: path.suffix == ".segment"))
