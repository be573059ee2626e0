"""A visit counter with an embedded raftfs node. It takes gunicorn's arguments: python app.py --workers 2 app:app"""

import flask
import gunicorn.app.wsgiapp
import store

from raftfs.errors import RaftfsError

app = flask.Flask(__name__)


@app.post("/visits")
def visit() -> str:
    entry = store.client().append("/app/visits", b".", parents=True)
    return f"visit {entry.size}\n"


@app.get("/health")
def health() -> tuple[str, int]:
    try:
        status = store.node.status()
        if not status.ready:
            return f"{status.reason}\n", 503
        store.client().exists("/app", timeout=5)  # fails without a valid token
    except RaftfsError as error:
        return f"{error}\n", 503
    return "ok\n", 200


if __name__ == "__main__":
    with store.running():
        if app.debug:
            app.run(port=7408)
        else:
            gunicorn.app.wsgiapp.run()
