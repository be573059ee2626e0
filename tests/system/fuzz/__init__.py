"""Fuzz tests for every parser of external input. See tests/README.md."""
