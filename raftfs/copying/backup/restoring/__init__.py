"""Restores. ``complete_restore`` brings back a scope with its versions, IDs and times: a whole backup in an empty
cluster (``cluster_scope``), or a bucket that a cluster lacks (``bucket_scope``). Everywhere else, ``file_restore``
writes the current files as new versions.

Start reading at ``complete_restore``.
"""
