"""The public methods of ``AsyncClient``, as one mixin per subject (files, listing, history, leases, cluster and so on),
and the objects that they return, such as open files and transactions. The methods build requests and leave retries and
deadlines to ``raftfs.client.http``. ``store`` combines them, and ``file_transfers`` adds local files. Start reading at
``files``."""
