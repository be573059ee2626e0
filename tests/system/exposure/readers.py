"""Compares what tokens for one directory get with the model, and what anyone gets of the past.

There are too many files and revisions to try all of them after each step, so they take turns.
"""

import json

from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Credential, Episode
from tests.system.exposure.model import is_within


def compare_tokens(episode: Episode) -> None:
    """A valid credential reads its own files and the public ones, whatever a policy denies. Any other reads nothing."""
    model = episode.model
    for path in episode.take_turns(sorted(model.files)):
        url = f"/v1/files{path}"
        for credential in episode.credentials.values():
            is_allowed = credential.is_enabled and (is_within(path, credential.scope) or model.is_public(path))
            is_served = episode.site.get(url, credential.token) is not None
            if is_served != is_allowed:
                kind = Kind.EXPOSED_BY_TOKEN if is_served else Kind.WITHHELD
                raise Difference(kind, f"{credential.name}, for {credential.scope}, and {path}")
        for token in episode.take_turns(episode.revoked_tokens):
            if episode.site.get(url, token) is not None:
                raise Difference(Kind.EXPOSED_BY_TOKEN, f"a revoked token reads {path}")


def compare_past(episode: Episode) -> None:
    _compare_past_of_visitors(episode)
    for credential in episode.credentials.values():
        if credential.is_enabled and not credential.is_user:
            _compare_hidden_steps(episode, credential)
            _compare_required_steps(episode, credential)


def _files_below(episode: Episode, scope: str, steps: list[int]) -> list[tuple[str, int]]:
    """Return each file that existed after one of the steps, with the revision of that step."""
    return [
        (path, episode.revision_after(step))
        for step in steps
        for path in episode.files_after(step)
        if path.startswith(f"{scope}/")
    ]


def _compare_past_of_visitors(episode: Episode) -> None:
    """Neither a link nor public access reads a file that has been deleted."""
    existed = _files_below(episode, "", list(range(1, len(episode.revisions))))
    deleted = {path: revision for path, revision in existed if path not in episode.model.paths}
    for path, revision in episode.take_turns(sorted(deleted.items())):
        if episode.site.read_at(path, revision) is not None:
            raise Difference(Kind.PAST_EXPOSED, f"anyone can read {path} at revision {revision}")
        for link, shared in episode.links.items():
            if is_within(path, shared) and episode.site.get(f"{link}{path.removeprefix(shared)}?revision={revision}"):
                raise Difference(Kind.PAST_EXPOSED, f"a link of {shared} reads {path} at revision {revision}")


def _compare_required_steps(episode: Episode, credential: Credential) -> None:
    steps = episode.past.required_steps(credential.scope)
    for path, revision in episode.take_turns(_files_below(episode, credential.scope, steps)):
        retained = episode.site.read_at(path, revision, episode.site.root_token)
        if episode.site.read_at(path, revision, credential.token) != retained:
            detail = f"{credential.name}, for {credential.scope}, cannot read {path} at revision {revision}"
            raise Difference(Kind.PAST_WITHHELD, detail)


def _compare_hidden_steps(episode: Episode, credential: Credential) -> None:
    site = episode.site
    scope = credential.scope
    reader = f"{credential.name}, for {scope},"
    hidden = _files_below(episode, scope, episode.past.hidden_steps(scope, credential.created))
    hidden_revisions = {revision for _, revision in hidden}
    for path, revision in episode.take_turns(hidden):
        if site.read_at(path, revision, credential.token) is not None:
            raise Difference(Kind.PAST_EXPOSED, f"{reader} can read {path} at revision {revision}")
        for url in (f"/v1/dirs{scope}?revision={revision}", f"/v1/archive{scope}?revision={revision}"):
            if site.get(url, credential.token) is not None:
                raise Difference(Kind.PAST_EXPOSED, f"{reader} can get {url}")

        for listed in (path, scope, f"{scope}?recursive=true", f"{scope}?recursive=true&removed=true"):
            page = site.get(f"/v1/history{listed}", credential.token)
            for version in json.loads(page)["versions"] if page else ():
                if version["at"] in hidden_revisions and version["type"] == "file" and version["path"] != scope:
                    raise Difference(Kind.PAST_EXPOSED, f"{reader} finds in the history of {listed}: {version}")

        restore = {"source": path, "revision": revision, "target": f"{scope}/restored", "parents": True}
        if site.post("/v1/undelete", credential.token, restore):
            raise Difference(Kind.PAST_EXPOSED, f"{reader} can restore {path} from revision {revision}")
