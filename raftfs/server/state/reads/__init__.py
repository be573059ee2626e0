"""The queries that serve requests and background jobs, one module per subject. Run one with ``Reader.run_query``.

They take the visible revision and the active data format into account, which the functions in ``queries`` and
``tables`` leave to their callers. Paths must be normalized, and a ``revision`` of None means the visible one. A query
raises InvalidRequest for a future revision, and Pruned for one that is no longer retained. Start reading at
``entries``.
"""
