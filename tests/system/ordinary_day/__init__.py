"""The test of an ordinary day, in which nothing may happen (tests/README.md). Start at ``day.py``."""
