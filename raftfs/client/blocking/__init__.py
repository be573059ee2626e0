"""The blocking client. ``Client`` runs each method of ``AsyncClient`` on an event loop in a background thread, so no
call is implemented twice, and adapts open files to Python's ``io`` classes. Start reading at ``client``."""
