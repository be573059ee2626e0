"""Regenerate the generated parts of the documentation: ``.venv/bin/python -m docs.references``."""

from docs.references import pages

for path, text, new in pages():
    if new != text:
        path.write_text(new, encoding="utf-8")
        print(f"changed: {path.name}")
