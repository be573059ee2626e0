"""Erasure: physically removes the bytes of forgotten (permanently deleted) file versions from every member's disk. The
leader removes them from the replicated state in batches and seals each batch with a log entry. Each member then wipes
its own log, database and chunks (``wiping``). Start reading at ``coordinator``."""
