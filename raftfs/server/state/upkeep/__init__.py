"""The upkeep of one member's database files, between two entries and at times that each member chooses for itself.

``wal`` makes the state durable, and ``checkpoint_pacing`` decides when the WAL is emptied. ``reclamation`` returns
unused space, ``integrity`` verifies and repairs pages, and ``wiper`` overwrites deleted data. No result of a command
may depend on any of this, so handlers cannot import it.
"""
