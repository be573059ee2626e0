"""Building blocks that all route handlers share: the decorators that declare routes, common parameters, and parsers for
conditional requests, byte ranges, metadata headers and JSON bodies. Start reading at ``operations``."""
