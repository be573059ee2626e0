"""Lists the changes of one author, and plans how to undo them (docs/design/undo.md).

Nothing here writes, and only ``subject_states`` runs while a log entry is applied. A plan consists of ordinary
transactions, which the state machine checks like any others. A plan must never replace or remove what someone
else has written afterwards.
"""
