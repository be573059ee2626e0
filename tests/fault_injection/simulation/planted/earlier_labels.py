"""The labels that planted bugs had up to release 0.5.0, which ``simulate --plant`` still accepts."""

from typing import Final

EARLIER_LABELS: Final = {
    "rule 2: removal of what matches": "rule 2: matching entries are truncated",
    "rule 3: every acknowledgement counts": "rule 3: stale acknowledgements count",
    "rule 5: no loyalty to a live leader": "rule 5: votes despite a live leader",
    "rule 7: proposals without an end": "rule 7: proposals never time out",
    "rule 8: no bound of what is in flight": "rule 8: no flow control",
    "rule 9: members are believed": "rule 9: messages are not validated",
    "rule 9: strangers are let in": "rule 9: non-members are admitted",
    "application before durability": "entries are applied before they are durable",
    "reads at once in a new term": "reads before the first commit of a term",
    "answers of another entry": "a proposal gets the results of another entry",
    "unknown called not applied": "an unknown outcome is reported as not applied",
    "members: names are trusted": "members: the data directory's UUID is ignored",
    "members: an older copy is trusted": "members: a rolled-back disk is trusted",
    "members: listeners count": "members: learners count toward the quorum",
    "half of a transaction stays": "a rejected transaction is not rolled back",
    "files are made of what was": "a file is composed from a stale source",
    "what was forgotten stays": "a permanently deleted version remains",
    "states that are one are said to differ": "equal states report different hashes",
    "chunks: a put is forgotten": "chunks: a new put keeps the garbage mark",
    "chunks: collection by an old state": "chunks: garbage collection uses a stale state",
    "chunks: old copies count": "chunks: replicas sent long ago are not sent again",
    "chunks: a late commit is not expected": "chunks: undecided chunks are collected",
    "trimming: one yes is enough": "eviction: one confirmation is enough",
    "trimming: a table without holders": "eviction: a slot without owners needs no confirmation",
    "trimming: a yes without reading": "eviction: an unverified replica is confirmed",
    "trimming: a yes before the name is durable": "eviction: a replica is confirmed before it is durable",
    "trimming: a yes is no put": "eviction: a confirmation does not renew the grace period",
    "trimming: a yes by an old table": "eviction: a member confirms a slot that it does not own",
    "trimming: a newer table is ignored": "eviction: a newer placement table is ignored",
    "trimming: a put is ignored": "eviction: a new put is ignored",
    "trimming: old answers count": "eviction: stale confirmations count",
}


def current_label(label: str) -> str:
    return EARLIER_LABELS.get(label, label)
