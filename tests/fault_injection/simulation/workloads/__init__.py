"""The simulated clients and operators that generate load. ``client`` reads and writes small files and records a
history; its subclasses upload large files, compose files, take locks and delete versions. ``membership`` and
``placement`` reconfigure the cluster. Start reading at ``client``."""
