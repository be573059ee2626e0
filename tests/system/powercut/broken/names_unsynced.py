"""A node that never syncs a directory, so file contents are durable but names are not."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from skipped_fsync import Forgetful, run

run(Forgetful(directory=lambda path: True))
