"""The web dashboard that nodes and frontends serve: static HTML, CSS and JavaScript in ``static/``, without a build
step. The page runs in the browser and uses the HTTP API like any other client. It must never run inline code or load
anything from another host. Start reading at ``routes``."""
