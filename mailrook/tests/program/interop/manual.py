"""Extracts recipes from the guides."""

import re
from pathlib import Path

GUIDES = Path(__file__).resolve().parents[4] / "docs/guides"
CODE = re.compile(r"^```\w*\n(.*?)^```|`([^`]+)`", re.MULTILINE | re.DOTALL)


def code(page, text):
    """Returns the page's first code block or span that contains the text."""
    for block, span in CODE.findall((GUIDES / page).read_text()):
        if text in block + span:
            return block + span
    raise AssertionError(f"{page} has no code that contains {text!r}")
