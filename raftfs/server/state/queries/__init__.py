"""The paginated queries behind ``Reader``: directory listings, glob matching, the version history of paths, deleted
entries, watch events, the export for backups, and the reverse lookup from chunks to files. Start reading at
``listing``."""
