"""Regenerate the generated parts of the documentation: ``.venv/bin/python -m docs.references``."""

from docs.references import generated_pages

for path, text, new in generated_pages():
    if new != text:
        path.write_text(new, encoding="utf-8")
        print(f"changed: {path.name}")
