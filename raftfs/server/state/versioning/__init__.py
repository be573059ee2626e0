"""Buckets and the versions that they keep (docs/design/buckets.md). ``bucket_guard`` protects a bucket's configuration,
``keeper`` and ``keeping_jobs`` keep versions under history policies, and ``version_commands`` address versions by their
IDs. Start reading at ``change_tracker``, which runs after every command that changes the tree."""
