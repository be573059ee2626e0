"""The gateway's fallbacks for clusters in an older data format, whose nodes lack the commands that it would send.

Each module names the releases that need it. Before format 8, one S3 operation takes several requests and commits, so
it is not atomic. An operation only chooses between its own command and a function of this package, which must never
import that operation's module. Even older formats also need ``legacy_format_5``.
"""
