"""Loads the pages of a bulk command on all members before it is proposed (docs/design/state.md#uncached-pages).

On the leader, ``survey`` finds the members with a cold database, and ``coordinator`` has them rehearse the command.
``member`` serves both requests on each node. ``admission`` then bounds the commands that enter the log together.
"""
