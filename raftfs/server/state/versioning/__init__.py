"""Buckets and the versions that they keep (docs/design/buckets.md). Start reading at ``change_tracker``, which runs
after every command that changes the tree."""
