"""The set ``survey``: the same work through each interface, to find the ways that cost far more than the best one.

A ``Job`` (``jobs.py``) prepares some work, has several ways to do it, and verifies their results. ``transfers.py``,
``reads.py``, ``changes.py`` and ``history.py`` list the jobs. ``site.py`` runs the cluster and its clients, and
``meter.py`` measures the cost of one way.
"""
