"""The parts of the set ``release``, which compares this tree with an earlier release. Start reading at ``conditions``.

Each side has its own copy of the code (``code``), servers (``cluster``) and load generator (``driver``).
The load generator imports that side's client library, so ``driver`` and ``workloads`` must use only what all compared
releases have. ``verdict`` decides whether the candidate is worse, and does no I/O.
"""
