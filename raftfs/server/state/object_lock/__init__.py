"""Object lock: versions that nobody can delete until their retention has ended and their legal hold is removed
(docs/design/object-lock.md). ``guard`` wraps the commands that change the tree, ``versions`` keeps the rows of locked
versions, and ``directories`` the directories in which object lock is enabled. Start reading at ``guard``."""
