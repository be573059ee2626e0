"""Access control in the replicated state: tokens, client certificates and their grants, and shares, which allow reading
without a token. Of tokens and share links, only SHA-256 digests are stored. Start reading at ``tokens``."""
