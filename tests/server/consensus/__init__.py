"""Tests of consensus. Each ``core/test_rule*`` file compares unmodified PySyncObj with raftfs on one Raft rule."""
