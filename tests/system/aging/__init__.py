"""Ages a real cluster by a year; see "The aging test" in tests/README.md.

``run`` starts an ``installation`` under a shared ``clock``. On each simulated day it runs the ``workload`` and takes
``measurements``. The ``verdict`` reports the series that do not level off.
"""
