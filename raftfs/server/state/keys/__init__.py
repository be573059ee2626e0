"""The commands for S3 keys that consist of other commands: deleting keys, and putting a directory key.

Each *step* is applied like a command of its own, with all guards, its own revision and its own event, so whatever
follows the history needs no knowledge of keys. This package must never change a table itself. Start reading at
``deletion``.
"""
