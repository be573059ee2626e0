"""Commands that work with files in the store: upload and download, listing, moving and deleting, sync, diff, editing,
history and snapshots, share links, transactions and leases. Start reading at ``transfer``."""
