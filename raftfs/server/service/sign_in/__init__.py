"""Single sign-on with OpenID Connect (docs/design/sign-in.md). Start reading at ``sessions``.

``provider`` and ``verification`` import ``joserfc``, so they are imported only if a provider is configured.
"""
