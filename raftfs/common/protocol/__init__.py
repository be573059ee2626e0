"""The routes, headers, frames and compact encodings on which clients and nodes agree, beyond the JSON objects of
``raftfs.models``.

Releases that differ must understand each other, so these only ever gain optional parts. Start reading at
``multiplexing_protocol``.
"""
