"""A node that acknowledges chunks whose bytes are durable but whose names are not."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from skipped_fsync import Forgetful, run

run(Forgetful(directory=lambda path: path.parent.name == "chunks"))
