"""The replicated bookkeeping of chunks: uploads in progress, the reference count of each chunk, and the placement table
that assigns chunks to members. The chunk data itself is in ``raftfs.server.chunks``. Start reading at ``uploads``."""
