"""The commands that change the file tree: create, write, append, patch, rename, copy, delete and set metadata, singly
or in transactions. Quotas, snapshots and the write protection of a standby are here too. Every command validates before
it writes, so that a rejected command changes nothing. Start reading at ``tree``."""
