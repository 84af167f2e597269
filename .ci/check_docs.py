#!/usr/bin/env python3
"""Checks the manual offline: links, cited pages, the table of contents and the word budgets.

Usage: check_docs.py SITE, from the root of the repository, where SITE is mdBook's output.
`./mailrook-dev docs --check` builds the site, fetches lychee and runs this.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

DOCS = Path("docs")
SUMMARY = DOCS / "SUMMARY.md"
WORDS_MAX = 72_000
DESIGN_WORDS_MAX = 48_000
START_WORDS_MAX = 6_000
# One is generated, and a limit on the other would discourage listing a known issue.
UNCOUNTED_PAGES = [DOCS / "reference/commands.md", DOCS / "reference/known-issues.md"]
GENERATED_BLOCK = re.compile(r"<!-- generated .*?<!-- end -->", re.DOTALL)
OUTPUT_BLOCK = re.compile(r"^ *```output\n.*?^ *```$", re.DOTALL | re.MULTILINE)


def git(*arguments: str) -> list[str]:
    return subprocess.check_output(["git", *arguments], text=True).splitlines()


def html_of(page: Path, site: Path) -> Path:
    name = "index.html" if page.name == "README.md" else f"{page.stem}.html"
    return site / page.relative_to(DOCS).with_name(name)


def broken_links(files: list[Path], root: Path) -> Iterator[str]:
    options = ["--offline", "--include-fragments", "--no-progress", "--format=json"]
    # lychee takes a sample such as imaps://HOST:PORT, which is no valid URL, for a file name.
    options.append("--exclude=/imaps:/")
    command = ["lychee", *options, f"--root-dir={root}", *map(str, files)]
    result = subprocess.run(command, capture_output=True, text=True)
    # Status 2 means broken links, or a usage error, which has no report.
    errors = json.loads(result.stdout or "{}").get("error_map", {})
    if result.returncode != 0 and not errors:
        yield f"lychee failed: {result.stderr}{result.stdout}"
    for file, links in sorted(errors.items()):
        for link in links:
            target = link["url"].removeprefix(f"{root.as_uri()}/")
            yield f"{file}: {target}: {link['status']['text']}"


def broken_citations(pages: list[Path], site: Path) -> Iterator[str]:
    """Finds mentions of missing pages and anchors in source, messages and packaging."""
    for line in git("grep", "-InoE", r"[[:alnum:]:/._-]*\bdocs/[[:alnum:]/_-]+\.md(#[a-z0-9_-]+)?"):
        file, number, cited = line.split(":", 2)
        if "://" in cited:
            continue
        name, _, anchor = cited.rpartition("docs/")[2].partition("#")
        page = DOCS / name
        html = html_of(page, site)
        if page not in [*pages, SUMMARY]:
            yield f"{file}:{number}: {page} is not a page of the manual"
        elif anchor and html.exists() and f'id="{anchor}"' not in html.read_text():
            yield f"{file}:{number}: {page} has no heading #{anchor}"


def unlisted(pages: list[Path]) -> Iterator[str]:
    summary = SUMMARY.read_text()
    for page in pages:
        if f"]({page.relative_to(DOCS)})" not in summary:
            yield f"{page}: add this page to {SUMMARY}"


def written_words(page: Path) -> int:
    """Counts words as `wc -w` does, without generated blocks and the output of commands."""
    return len(OUTPUT_BLOCK.sub("", GENERATED_BLOCK.sub("", page.read_text())).split())


def over_budget(label: str, pages: list[Path], limit: int) -> Iterator[str]:
    """Prints the number of written words, and reports any excess."""
    words = sum(map(written_words, pages))
    print(f"{words:,} of {limit:,} words {label}", file=sys.stderr)
    if words > limit:
        yield f"cut {words - limit:,} words {label}"


def main(site: Path) -> int:
    listed = git("ls-files", "--cached", "--others", "--exclude-standard", "*.md")
    markdown = [file for file in map(Path, listed) if file.exists()]
    manual = [file for file in markdown if DOCS in file.parents]
    pages = [file for file in manual if file != SUMMARY]
    written = [file for file in manual if file.parts[1] != "design" and file not in UNCOUNTED_PAGES]
    design = [file for file in manual if file.parts[1] == "design"]
    start = [file for file in manual if file.parts[1] == "start"]
    # The site repeats each broken link of the Markdown, so it is checked second. It adds
    # redirects, links that leave docs/, and headings whose anchors differ in mdBook.
    links = list(broken_links(markdown, Path.cwd()))
    problems = [
        *(links or broken_links(sorted(site.rglob("*.html")), site)),
        *broken_citations(pages, site),
        *unlisted(pages),
        *over_budget("outside docs/design", written, WORDS_MAX),
        *over_budget("in docs/start", start, START_WORDS_MAX),
        *over_budget("in docs/design", design, DESIGN_WORDS_MAX),
    ]
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()) if len(sys.argv) == 2 else __doc__)
