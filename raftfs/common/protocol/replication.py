"""The values of ``/v1/follow`` that nodes and replicators both interpret."""

from typing import Final

IDENTITY_SEPARATOR: Final = "#"
"""Separates the name of a target from the start of its identity, in the lag reports of its source."""
OLDEST_CHANGE: Final = "oldest"
"""In place of a cursor of ``GET /v1/follow/changes``: start with the oldest change that is retained."""
