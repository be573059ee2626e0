"""Recovery of a member whose data was corrupted or rolled back to an older copy. Such a member may have forgotten votes
and acknowledgements, so it rejoins in stages before it votes or counts towards a majority again. Start reading at
``rejoin``, then ``rollback_detection``."""
