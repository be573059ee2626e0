"""Correctness checkers that are independent of the implementation under test.

``history`` records client operations, ``linearizability`` checks a history against the sequential specification in
``file_model``, and ``invariants`` checks Raft's safety properties. Start reading at ``history``.
"""
