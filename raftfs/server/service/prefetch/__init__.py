"""Keeps bulk commands from blocking the log on a slow disk (docs/design/state.md#uncached-pages).

``member`` finds out whether this node's database is cold, and rehearses commands. On a cold leader, ``coordinator``
waits for that. ``admission`` then bounds the commands that enter the log together. All are idle on fast disks.
"""
