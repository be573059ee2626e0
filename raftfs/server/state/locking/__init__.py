"""Distributed locking: leases with fencing tokens, advisory byte-range locks, and delegations, which let one lease
manage a file's locks locally. Locks and delegations never outlive their lease. Start reading at ``leases``."""
