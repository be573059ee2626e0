"""The S3 gateway: a stateless server that translates S3 requests into client library calls.

A bucket is a top-level directory and a key is a path below it, so all interfaces see each other's writes immediately. A
request runs with the token of the access key that signed it, which leaves authorization to the nodes. Any function may
raise ``S3Error``, which becomes an S3 error response. Start reading at ``gateway``.

This package must never make an object visible before its signature, checksums and length are verified, keep state that
only this process has, or ignore an unsupported guarantee or operation instead of responding with NotImplemented.
"""
