"""The exceptions that msgspec raises for invalid input. Its documentation mentions only ``MsgspecError``."""

from typing import Final

import msgspec

UNDECODABLE: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
"""Raised for data of the wrong shape, invalid UTF-8 and excessive nesting, respectively."""
