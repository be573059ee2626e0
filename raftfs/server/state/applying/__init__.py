"""The way from a log entry to its results, which is deterministic and the same on all members.

Read it from the top: ``entries`` checks each envelope and computes the state hash, ``execution`` runs a command and
records its changes, and ``handlers`` is the table of all handlers and guards. They share the objects in ``parts``.
Nothing here commits: ``StateMachine`` owns the database transaction.
"""
