"""Read-only queries that list the changes of one author, and plan how to undo them (docs/design/undo.md)."""
