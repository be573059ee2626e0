"""The test of an ordinary day, in which nothing may happen (docs/design/fault-injection.md). Start at ``day.py``."""
