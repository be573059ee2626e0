"""File contents for the tests of previews and the viewer."""

import io
import wave

XSS_SCRIPT = "parent.document.title = document.title = 'owned'"


def silent_wav(seconds: int) -> bytes:
    file = io.BytesIO()
    with wave.open(file, "wb") as out:
        out.setparams((1, 2, 8000, 0, "NONE", "not compressed"))
        out.writeframes(bytes(2 * 8000 * seconds))
    return file.getvalue()
