"""``make test-deep``: runs the parts of the deep tests, and remembers which have passed (tests/README.md).

``parts`` is the table, ``sources`` finds the files that a result depends on, ``results`` stores it, and ``runner`` runs
what remains.
"""
