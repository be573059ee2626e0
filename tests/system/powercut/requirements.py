"""The pytest marks for tests that mount a file system."""

import pytest

NEEDS_ROOT = [pytest.mark.deep, pytest.mark.timeout(1200)]
"""These tests need root and FUSE, and fail on a machine without them."""
