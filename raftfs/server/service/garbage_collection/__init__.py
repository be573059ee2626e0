"""Frees disk space: deletes unreferenced chunks, expired uploads and old history, and shrinks packs, the database and
the log. It also provides the fallbacks for a member whose disk is too full to apply the log (``remote_collection``,
``pack_eviction``). Start reading at ``collector``."""
