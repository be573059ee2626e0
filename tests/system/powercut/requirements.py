"""What tests that mount a file system need."""

from __future__ import annotations

import pytest

ROOT = [pytest.mark.deep, pytest.mark.timeout(1200)]
"""Root and FUSE: they fail where the machine cannot do it."""
