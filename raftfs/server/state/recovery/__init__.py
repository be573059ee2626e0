"""What lets one cluster take the place of another: the export and import of its configuration
(docs/design/recovery.md). An import must never shorten a lock, or store a record without one of its restrictions.
Start reading at ``exports``."""
