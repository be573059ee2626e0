"""Parsing of the arguments and options that several commands share: connection options, store paths and their
completion, revisions, sizes, durations and copy destinations. Start reading at ``connection``."""
