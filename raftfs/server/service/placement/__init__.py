"""Placement of replicas when members store only some of the chunks. A chunk's *slot* is the first byte of its digest,
and the placement table assigns replica owners to each slot. This package plans new tables, evicts surplus replicas, and
checks that a member can be removed without data loss. Start reading at ``rebalance_plan``, then ``eviction_rule``."""
