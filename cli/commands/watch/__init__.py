"""``raftfs watch``: prints change events, runs a shell command for each change, or posts events to a webhook. The
resume position and the retry queue are stored in local files. Start reading at ``command``."""
