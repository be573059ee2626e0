"""Access to the local file system for uploads, downloads and ``raftfs sync``: opening pipes and devices, replacing
files atomically and durably, modes, exclude patterns, platform rules for file names, symbolic links and temporary
files. Nothing in this package sends requests. Start reading at ``files``."""
