"""One model checker across all interfaces; see "The cross-interface checker" in tests/README.md.

``generation`` draws steps from ``operations``, and ``episode`` runs them through the ``adapters`` of a ``deployment``.
After each step, ``comparison`` compares the store with the ``model``. ``shrinking`` shortens a sequence that failed.
"""
