"""Fuzz tests for every parser of external input. See docs/design/fault-injection.md."""
