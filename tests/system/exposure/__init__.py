"""The exposure checker: nothing becomes public unless somebody publishes it (docs/design/fault-injection.md).

Start with ``model.py``, which has the rules. ``actions/`` changes a cluster and the model alike, ``anonymous.py`` and
``displays.py`` compare the two, and ``search.py`` chooses the steps.
"""
