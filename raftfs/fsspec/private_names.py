"""Guards the overrides of other libraries' methods whose names begin with an underscore.

If a release renames such a method, it silently stops calling the override, and a check or a revision is lost.
"""


def require_names(base: type, *names: str) -> None:
    """Raise ImportError unless ``base`` has all these attributes."""
    missing = [name for name in names if not hasattr(base, name)]
    if missing:
        library = base.__module__.partition(".")[0]
        raise ImportError(
            f"raftfs does not support this release of {library}, whose {base.__name__} has no {', '.join(missing)}: "
            f"upgrade raftfs, or install an earlier release of {library}"
        )
