"""Loads the pages of a bulk command on all members before it is proposed (docs/design/state.md#uncached-pages)."""
