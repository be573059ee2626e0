"""The data that lets stored state of older formats reach the current one: the schema migrations, and the old rules.

Only the state machine and the offline tools may import this package, because a node serves no requests in those formats
(docs/design/versions.md). ``state.applying.format_switch`` runs the migrations. Start reading at ``migrations``.
"""
