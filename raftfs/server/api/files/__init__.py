"""The HTTP routes for the file tree: reads, writes, resumable uploads, transactions, history, watches, leases, locks,
quotas, ZIP downloads and thumbnails. Handlers parse requests and call the service. Start reading at ``reading``."""
