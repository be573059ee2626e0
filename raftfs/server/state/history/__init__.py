"""The commands that manage file history: pruning of old versions by age and by count, the retention settings that
control it, restoring deleted files and old versions (``undelete``), and permanent deletion of single versions
(``forgetting``). Start reading at ``pruning``."""
