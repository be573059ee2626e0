"""The Sphinx configuration for `make docs`."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from raftfs import __version__  # noqa: E402

project = "raftfs"
author = "the raftfs authors"
project_copyright = "the raftfs authors, Apache License 2.0"
version = release = __version__

extensions = ["myst_parser", "docs.references.openapi_file"]
myst_enable_extensions = ["colon_fence", "deflist"]
myst_heading_anchors = 4
suppress_warnings = ["myst.strikethrough"]
exclude_patterns = ["_build"]
smartquotes_action = "qe"  # no smart dashes, which would garble --options
nitpicky = True

html_theme = "furo"
html_title = f"raftfs {release}"
html_show_sphinx = False
html_static_path = ["_static"]
html_css_files = ["manual.css"]
pygments_style = "default"
highlight_options = {"console": {"stripnl": False}}
