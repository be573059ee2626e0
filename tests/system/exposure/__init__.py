"""The exposure checker: access begins and ends only as requested (tests/README.md).

Start with ``model.py`` and ``past.py``, which have the rules. ``actions/`` changes a cluster and the model alike,
``anonymous.py``, ``readers.py`` and ``displays.py`` compare the two, and ``search.py`` chooses the steps.
"""
