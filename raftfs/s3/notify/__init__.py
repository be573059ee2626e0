"""Notifications of buckets: the changes of objects, posted to the receivers that the operator has named.

``rules`` are what a bucket wants told. For each receiver, a ``notifier`` watches the whole tree under a lease;
``changes`` finds the objects that an event has made or removed, ``records`` writes them as S3 does, and ``position``
keeps in the store how far all that has come.

The code of this package must never post to a URL that an S3 client has named, move a position past a change that was
not taken without saying so in the log, or write because a position was written.
"""
