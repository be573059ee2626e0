"""The simulated environment in which real node code runs: virtual time and processes (``event_loop``), connections
between members (``network``), and disks that lose unsynced data on power loss (``disk``, ``durable_names``,
``chunk_files``). Start reading at ``node``, which assembles them."""
