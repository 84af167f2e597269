#!/usr/bin/env python3
"""Writes the documents in this folder from sentences.txt, with LibreOffice 7.4.

Needs Debian's libreoffice-writer-nogui, libreoffice-calc-nogui, libreoffice-impress-nogui,
fonts-dejavu-core, fonts-noto-core, fonts-wqy-microhei and qpdf.
"""

import gzip
import subprocess
import tempfile
import zlib
from pathlib import Path

HERE = Path(__file__).resolve().parent
SENTENCES = (HERE / "sentences.txt").read_text().splitlines()
NAMESPACES = {name: name for name in ("office", "text", "table", "style", "presentation")}
NAMESPACES |= {"draw": "drawing", "fo": "xsl-fo-compatible", "svg": "svg-compatible"}
STYLES = """
<office:styles><style:default-style style:family="paragraph">\
<style:text-properties fo:font-family="Noto Serif"
 style:font-family-complex="DejaVu Sans" style:font-family-asian="WenQuanYi Micro Hei"/>\
</style:default-style></office:styles>
<office:automatic-styles>
<style:style style:name="red" style:family="text"><style:text-properties fo:color="#ff0000"/>\
</style:style>
<style:style style:name="wide" style:family="paragraph">\
<style:text-properties fo:letter-spacing="3pt"/></style:style>
<style:style style:name="rtl" style:family="paragraph">\
<style:paragraph-properties style:writing-mode="rl-tb"/></style:style>
<style:style style:name="narrow" style:family="paragraph">\
<style:paragraph-properties fo:margin-right="14cm"/></style:style>
<style:page-layout style:name="A4">\
<style:page-layout-properties fo:page-width="21cm" fo:page-height="29.7cm" fo:margin="2cm"/>\
</style:page-layout>
</office:automatic-styles>
<office:master-styles><style:master-page style:name="{master}" style:page-layout-name="A4">
<style:header><text:p>Running header</text:p></style:header></style:master-page>\
</office:master-styles>
"""


def paragraph(text, style=""):
    return f'<text:p text:style-name="{"rtl" if "א" <= text[0] <= "ي" else style}">{text}</text:p>'


def row(*cells):
    return (
        "<table:table-row>"
        + "".join(f"<table:table-cell>{cell}</table:table-cell>" for cell in cells)
        + "</table:table-row>"
    )


def table(rows):
    return (
        '<table:table table:name="Ledger">'
        f'<table:table-column table:number-columns-repeated="2"/>{rows}</table:table>'
    )


def frame(content, attributes=""):
    return (
        f'<draw:frame svg:width="17cm" svg:height="12cm" {attributes}>'
        f"<draw:text-box>{content}</draw:text-box></draw:frame>"
    )


COMMON = [
    *map(paragraph, SENTENCES),
    paragraph('Water<text:span text:style-name="red">melon</text:span> &amp; lime'),
]
NOTE = paragraph("Marginal remark")
CELLS = row(paragraph("Left"), paragraph("Right"))
LETTER = "".join(
    [
        *COMMON,
        paragraph(
            'Anchor<text:note text:note-class="footnote">'
            f"<text:note-body>{NOTE}</text:note-body></text:note> point"
        ),
        paragraph(
            'Follow<text:tab/>this<text:line-break/><text:a xlink:href="https://example.org/concealed">link</text:a>'
        ),
        paragraph("Donau&#173;dampf&#173;schiff&#173;fahrt is very well-established", "narrow"),
        paragraph("这句话很长所以必须换行才能放下", "narrow"),
        paragraph("SPACED TITLE", "wide"),
        table(CELLS),
    ]
)
NUMBERS = "".join(
    f'<table:table-cell office:value-type="float" office:value="{value}"/>'
    for value in (4711, 12.5, 3.217)
)
SHEET = table(
    "".join(
        [
            # This string spans two records of an .xls file.
            row(paragraph("ещё " * 1100 + "конец")),
            *map(row, COMMON),
            CELLS,
            row(f"<office:annotation>{NOTE}</office:annotation>"),
            f"<table:table-row>{NUMBERS}</table:table-row>",
        ]
    )
)
SPEAKER_NOTES = frame(NOTE, 'presentation:class="notes"')
SLIDES = (
    f"<draw:page>{frame(''.join(COMMON))}"
    f"<presentation:notes>{SPEAKER_NOTES}</presentation:notes></draw:page>"
)


def convert(source, kind, body, formats):
    declarations = " ".join(
        f'xmlns:{prefix}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"'
        for prefix, name in NAMESPACES.items()
    )
    source.write_text(
        '<?xml version="1.0" encoding="UTF-8"?>'
        f'<office:document {declarations} xmlns:xlink="http://www.w3.org/1999/xlink" '
        f'office:version="1.3" office:mimetype="application/vnd.oasis.opendocument.{kind}">'
        + STYLES.format(master="Standard" if kind == "text" else "Default")
        + f"<office:body><office:{kind}>{body}</office:{kind}></office:body></office:document>"
    )
    for extension in formats.split():
        profile = f"-env:UserInstallation=file://{source.parent}/profile"
        subprocess.run(
            ["soffice", profile, "--headless", "--convert-to", extension, "--outdir", HERE, source],
            check=True,
        )


def stream(content, entries=""):
    return f"<<{entries}/Length {len(content)}>>stream\n".encode() + content + b"\nendstream"


def write_pdf(name, streams):
    """Writes three pages. The first of `streams` is object 8, the content of the second page."""
    objects = [
        b"<</Type/Catalog/Pages 2 0 R>>",
        (
            b"<</Type/Pages/Kids[3 0 R 4 0 R 5 0 R]"
            b"/Resources<</Font<</F<</BaseFont/Courier>>>>/XObject<</X 9 0 R>>>>>>"
        ),
        *(b"<</Type/Page/Contents %d 0 R>>" % number for number in (6, 8, 7)),
        *(stream(b"BT /F 9 Tf (%s)Tj ET" % word) for word in (b"prologue", b"epilogue")),
        *streams,
    ]
    body = b"".join(b"%d 0 obj %s endobj\n" % pair for pair in enumerate(objects, 1))
    (HERE / name).write_bytes(b"%PDF-1.4\n" + body + b"trailer <</Root 1 0 R>>\n")


def write_excessive_pdfs():
    # 1 GiB of content, and a billion forms.
    runs = zlib.compress(zlib.compress(b"\x81\x81" * (1 << 17) + b"\x00\x80\x80"))
    write_pdf(
        "bomb.pdf",
        [stream(runs, "/Filter[/FlateDecode/FlateDecode/RunLengthDecode/RunLengthDecode]")],
    )
    write_pdf(
        "slow.pdf",
        [
            stream(b"/X Do " * 10, f"/Subtype/Form/Resources<</XObject<</X {n} 0 R>>>>")
            for n in range(9, 18)
        ],
    )


def main():
    write_excessive_pdfs()
    with tempfile.TemporaryDirectory() as folder:
        convert(Path(folder, "letter.fodt"), "text", LETTER, "pdf odt docx doc rtf")
        convert(Path(folder, "sheet.fods"), "spreadsheet", SHEET, "ods xlsx xls")
        convert(Path(folder, "slides.fodp"), "presentation", SLIDES, "odp pptx ppt")
    # Most of this file is an uncompressed thumbnail.
    (HERE / "slides.ppt.gz").write_bytes(gzip.compress((HERE / "slides.ppt").read_bytes(), mtime=0))
    (HERE / "slides.ppt").unlink()
    for name, password in (("restricted.pdf", ""), ("locked.pdf", "secret")):
        options = [
            "--object-streams=generate",
            "--encrypt",
            password,
            "owner",
            "128",
            "--use-aes=y",
            "--",
        ]
        subprocess.run(["qpdf", *options, HERE / "letter.pdf", HERE / name], check=True)


if __name__ == "__main__":
    main()
