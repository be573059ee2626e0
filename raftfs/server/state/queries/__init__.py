"""The paginated queries behind ``reads``: directory listings, glob matching, the version history of paths, deleted
entries, watch events, the export for backups, and the lookup of files by chunk. Start reading at ``listing``."""
