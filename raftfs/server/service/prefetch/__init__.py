"""Keeps bulk commands from blocking the log on a slow disk (docs/design/state.md#uncached-pages).

``database_disk`` finds out whether this node's database is cold. If so, ``member`` rehearses commands, and on a leader,
``coordinator`` waits for that. ``admission`` then bounds the commands that enter the log together, also where Python
cannot rehearse. All are idle on fast disks.
"""
