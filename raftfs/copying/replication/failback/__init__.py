"""Failback: the revocations that the old source accepted but never replicated are merged into the promoted cluster. Its
changes of files are either merged too, or *preserved* in a snapshot, from which the operator can merge them later.

This must never happen: an object in a bucket changes although the operator has not named it, or a change is neither
merged nor preserved. Start reading at ``procedure``.
"""
