"""Secure erasure of permanently deleted (forgotten) versions. ``batches`` is the replicated part, which removes their
data and metadata from all rows, and ``remnants`` finds those rows. Each member then overwrites the unused space in its
own files with ``page_wiping`` and ``pack_wiping``. Start reading at ``batches``."""
