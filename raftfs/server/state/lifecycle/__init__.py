"""Lifecycle rules: their table, the choice of the files and versions that are due, and their deletion. The leader's
``scan`` only nominates paths; ``expiry`` decides again for each of them, with the same ``selection``."""
