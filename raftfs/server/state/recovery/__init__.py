"""What lets one cluster take the place of another: the export and import of its configuration
(docs/design/recovery.md). Start reading at ``exports``."""
