#!/usr/bin/env python3
"""Prints the licences of everything compiled into the binary: crates, the C and C++ code that some of them bundle, and the
webmail's packages.

Fails if deny.toml does not allow a licence, or if a licence file is missing.
"""

import json
import os
import re
import subprocess
import sys

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")

# Third-party code bundled in crates: crate, name, licence under which it is used, licence file.
BROUGHT = [
    ("librocksdb-sys", "RocksDB", "Apache-2.0", "rocksdb/LICENSE.Apache"),
    ("librocksdb-sys", "LevelDB, in RocksDB", "BSD-3-Clause", "rocksdb/LICENSE.leveldb"),
    ("librocksdb-sys", "PerconaFT's range locks, in RocksDB", "Apache-2.0",
     "rocksdb/utilities/transactions/lock/range/range_tree/lib/COPYING.APACHEv2"),
    ("librocksdb-sys", "xxHash, in RocksDB", "BSD-2-Clause", "rocksdb/util/xxhash.h"),
    ("hayro-cmap", "Adobe's CMaps", "BSD-3-Clause", "assets/LICENSE.txt"),
    ("lz4-sys", "LZ4", "BSD-2-Clause", "liblz4/lib/LICENSE"),
    ("zstd-sys", "Zstandard", "BSD-3-Clause", "zstd/LICENSE"),
    ("tikv-jemalloc-sys", "jemalloc", "BSD-2-Clause", "jemalloc/COPYING"),
    # Its licence file also covers BoringSSL, OpenSSL, mlkem-native, s2n-bignum and Jitter Entropy.
    ("aws-lc-sys", "AWS-LC", "Apache-2.0", "aws-lc/LICENSE"),
    ("aws-lc-sys", "fiat-crypto, in AWS-LC", "MIT", "aws-lc/third_party/fiat/LICENSE"),
]

# The same for the webmail's packages.
BROUGHT_BY_NPM = [
    ("pdfjs-dist", "PDFium's JBIG2 decoder", "BSD-3-Clause", "wasm/LICENSE_JBIG2"),
    ("pdfjs-dist", "OpenJPEG", "BSD-2-Clause", "wasm/LICENSE_OPENJPEG"),
    ("pdfjs-dist", "pdf.js's OpenJPEG bindings", "BSD-2-Clause", "wasm/LICENSE_PDFJS_OPENJPEG"),
    ("pdfjs-dist", "Foxit's symbol fonts", "BSD-3-Clause", "standard_fonts/LICENSE_FOXIT"),
]

# Code under the MIT licence that a webmail package bundles without a licence file: package, name, copyright holder.
MIT_IN_NPM = [
    ("pdfjs-dist", "core-js", "Denis Pushkarev and CoreJS Company"),
    ("pdfjs-dist", "Brotli's JavaScript decoder", "the Brotli Authors"),
]

# Crates whose licence file is only published with another crate of their repository.
LICENCE_IN_SIBLING = {"alloc-stdlib": "alloc-no-stdlib"}

# Licences allowed for one webmail package only. The MPL covers just that package's files, which are used unmodified.
NPM_EXCEPTIONS = {"ical.js": {"MPL-2.0"}}

TEXT_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)


def packages():
    """All crates that are linked into the program on this machine."""
    host = re.search(r"^host: (.*)$", subprocess.check_output(["rustc", "-vV"], text=True), re.MULTILINE)[1]
    command = ["cargo", "metadata", "--format-version", "1", "--locked", "--filter-platform", host]
    metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
    # Excludes build and dev dependencies. The metadata's own graph would include features that only tests enable.
    command = ["cargo", "tree", "--locked", "--package", "mailrook", "--edges", "normal", "--prefix", "none"]
    linked = set(re.findall(r"^(\S+) v(\S+)", subprocess.check_output(command, cwd=ROOT, text=True), re.MULTILINE))
    foreign = [package for package in metadata["packages"] if package["source"] and (package["name"], package["version"]) in linked]
    return sorted(foreign, key=lambda package: (package["name"], package["version"]))


def webmail_packages():
    """Name, licence, address and folder of each package that is bundled into the webmail."""
    client = os.path.join(ROOT, "web", "client")
    with open(os.path.join(client, "package-lock.json"), encoding="utf-8") as file:
        locked = json.load(file)["packages"]
    for path, package in locked.items():
        name, folder = path.removeprefix("node_modules/"), os.path.join(client, path)
        # The bundler itself is not in the bundle.
        if path and not package.get("dev") and not package.get("optional") and name != "esbuild":
            if not os.path.isdir(folder):
                sys.exit(f"licences.py: web/client/{path} is missing; run `npm ci` in web/client, or use ./mailrook-dev package")
            yield f"{name} {package['version']}", package["license"], f"https://www.npmjs.com/package/{name}", folder


def allowed():
    """The licences of deny.toml."""
    with open(os.path.join(ROOT, "deny.toml"), encoding="utf-8") as file:
        return set(re.findall(r'"([^"]+)"', re.search(r"allow = \[(.*?)\]", file.read(), re.DOTALL)[1]))


def permits(expression, good):
    """Whether an SPDX expression can be met by licences in `good`; older crates write "/" for OR."""
    tokens = re.findall(r"\(|\)|[^\s()]+", expression.replace("/", " OR "))

    def alternatives():
        result = combined()
        while tokens and tokens[0] == "OR":
            tokens.pop(0)
            result = combined() or result
        return result

    def combined():
        result = single()
        while tokens and tokens[0] == "AND":
            tokens.pop(0)
            result = single() and result
        return result

    def single():
        name = tokens.pop(0)
        if name == "(":
            result = alternatives()
            tokens.pop(0)
            return result
        if tokens and tokens[0] == "WITH":
            name = " ".join([name, tokens.pop(0), tokens.pop(0)])
        return name in good

    return alternatives()


def read(path):
    """Returns a licence's text; for a header file, the comment that contains it."""
    with open(path, encoding="utf-8", errors="replace") as file:
        text = file.read()
    if path.endswith(".h"):
        comments = re.findall(r"/\*(.*?)\*/", text, re.DOTALL)
        text = re.sub(r"^ ?\* ?", "", next(comment for comment in comments if "Redistribution" in comment), flags=re.MULTILINE)
    return text.strip()


def mit_text(holder):
    """Returns the MIT licence with a copyright holder."""
    return re.sub(r"Copyright .*", f"Copyright (c) {holder}", read(os.path.join(ROOT, "LICENSE-MIT")), count=1)


def main():
    good = allowed()
    texts = {}  # keyed by words only, because crates wrap lines differently

    def add(text, whose):
        texts.setdefault(" ".join(text.split()), (text, []))[1].append(whose)

    table = []
    crates = packages()
    folders = {crate["name"]: os.path.dirname(crate["manifest_path"]) for crate in crates}
    for crate in crates:
        # Drop the build metadata after "+", which is a long commit hash in crates that bundle C code.
        name = f"{crate['name']} {crate['version'].split('+')[0]}"
        licence = crate["license"] or "none"
        if not permits(licence, good):
            sys.exit(f"licences.py: {name} is under {licence}, which deny.toml does not allow")
        table.append((name, licence, crate["repository"] or crate["homepage"] or ""))
        folder = folders.get(LICENCE_IN_SIBLING.get(crate["name"]), os.path.dirname(crate["manifest_path"]))
        files = [file for file in sorted(os.listdir(folder)) if TEXT_FILE.match(file) and os.path.isfile(os.path.join(folder, file))]
        for file in files:
            add(read(os.path.join(folder, file)), name)
        if not files:
            authors = ", ".join(crate["authors"]) or f"The authors of {crate['name']}"
            if permits(licence, {"MIT"}):
                add(mit_text(authors), name)
            else:
                add(read(os.path.join(ROOT, "LICENSE-APACHE")), f"{name} (by {authors})")
    for crate, name, licence, file in BROUGHT:
        path = os.path.join(folders.get(crate, ""), file)
        if crate not in folders or not os.path.exists(path):
            sys.exit(f"licences.py: {crate} no longer has {file}; update the licence path of {name} in BROUGHT")
        table.append((name, licence, f"in {crate}"))
        add(read(path), name)

    for name, licence, where, folder in webmail_packages():
        if not permits(licence, good | NPM_EXCEPTIONS.get(name.split()[0], set())):
            sys.exit(f"licences.py: {name} is under {licence}, which deny.toml does not allow")
        table.append((name, licence, where))
        files = sorted(filter(TEXT_FILE.match, os.listdir(folder)))
        if not files:
            sys.exit(f"licences.py: {name} has no licence file in {folder}")
        for file in files:
            add(read(os.path.join(folder, file)), name)
        for package, part, part_licence, file in BROUGHT_BY_NPM:
            if name.startswith(f"{package} "):
                table.append((part, part_licence, f"in {package}"))
                add(read(os.path.join(folder, file)), part)
        for package, part, holder in MIT_IN_NPM:
            if name.startswith(f"{package} "):
                table.append((part, "MIT", f"in {package}"))
                add(mit_text(holder), part)

    table.append(("list of public suffixes", "MPL-2.0", "in psl"))
    add("Its source is https://publicsuffix.org/list/public_suffix_list.dat, and its licence https://mozilla.org/MPL/2.0/.", "list of public suffixes")

    print("Mailrook is licensed under the MIT or the Apache 2.0 licence, at your option. It includes the following third-party software.")
    print("Licences joined by OR or / are alternatives, and each permits this use. The licence texts follow the list.\n")
    widths = [max(len(row[column]) for row in table) for column in range(2)]
    for name, licence, where in table:
        print(f"{name:{widths[0]}}  {licence:{widths[1]}}  {where}".rstrip())
    for text, whose in texts.values():
        print(f"\n{'=' * 80}\n{', '.join(whose)}\n{'-' * 80}\n{text}")


if __name__ == "__main__":
    main()
