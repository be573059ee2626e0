"""Relaying of large chunks: the leader sends a chunk to one member, and each further member pulls it from the one
before. Only the bytes take that route. Every member acknowledges its own replica to the leader. Start reading at
``messages``, then ``receiver`` (on members) and ``sender`` (on the leader). ``peers`` plans the chains."""
