"""Tells this interpreter's ncurses where its terminal database is, which line editing needs.

The compiled-in path cannot follow the interpreter when it is moved, and the host's database has another layout.
"""

import os
import sys

_directories = [os.environ.get("TERMINFO_DIRS"), f"{sys.base_prefix}/share/terminfo"]
os.environ["TERMINFO_DIRS"] = ":".join(filter(None, _directories))
