"""Commands that run long-lived processes: a node, a frontend, the S3 and WebDAV gateways, a FUSE mount and a local
development cluster. Server code is imported lazily. Start reading at ``node_and_frontend``."""
