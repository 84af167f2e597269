//! Text of attachments: no reader panics, and the text is bounded and printable.

use mailrook_extract::{Extraction, TEXT_BYTES_MAX, extract_in_process, may_be_document};

use crate::Target;

/// Uncompressed, so that mutations reach the fonts and the content.
const PDF: &[u8] = b"%PDF-1.4\n1 0 obj <</Type/Catalog/Pages 2 0 R>> endobj\n\
    2 0 obj <</Type/Pages/Kids[3 0 R]>> endobj\n\
    3 0 obj <</Type/Page/Contents 4 0 R/Annots[<</V(field)>>]/Resources<</Font<<\
    /F<</FirstChar 1/Widths[500 0]/Encoding<</Differences[1/uni05D0/uni05B8/f_i]>>>>\
    /G<</DescendantFonts[<</W[1[500]2 9 600]>>]>>>>>>>> endobj\n\
    4 0 obj <<>> stream\nq BT /F 9 Tf 12 TL [(a)-300<010203>]TJ (in-)' (voice)' \
    /G 9 Tf /Span<</ActualText(b)>>BDC <00010002>Tj EMC ET Q\nendstream endobj\n\
    trailer <</Root 1 0 R>>";

/// A subject, an attachment, and a property list with a compressed RTF body.
const TNEF: &[u8] = b"\x78\x9f\x3e\x22\0\0\x01\x04\x80\x01\0\x02\0\0\0a\0\0\0\
    \x02\x0f\x80\x06\0\x07\0\0\0<html>b\0\0\
    \x01\x03\x90\x06\0\x20\0\0\0\x01\0\0\0\x02\x01\x09\x10\x01\0\0\0\x10\0\0\0\
    \x0c\0\0\0\0\0\0\0LZFu\0\0\0\0\0\0";

pub(crate) const DOCUMENT: Target = Target {
    name: "document",
    run: document,
    seeds: || {
        vec![
            PDF.to_vec(),
            b"<office:document><p>a<s/>&amp;<note><p>b</p></note></p></office:document>".to_vec(),
            TNEF.to_vec(),
            include_bytes!("../../../store/extract/tests/documents/letter.doc").to_vec(),
            include_bytes!("../../../store/extract/tests/documents/letter.docx").to_vec(),
            include_bytes!("../../../store/extract/tests/documents/letter.rtf").to_vec(),
            include_bytes!("../../../store/extract/tests/documents/sheet.xls").to_vec(),
        ]
    },
    dictionary: &[
        b" 0 0 0 0 0 0 cm ",
        b" 4294967295 ",
        b"<FEFF2029>",
        b"{\\footnote ",
        b"\\bin9 ",
        b"\\u-1",
        b"\x3c\0\x01\0",
        b"\xff\xff\xff\xff",
    ],
    len_max: 20_000,
    rounds: 10_000,
};

/// Extracts the text of a document.
///
/// # Panics
/// If the text is too long or has control characters, or if detection would have skipped the input.
pub fn document(input: &[u8]) {
    if let Extraction::Text(text) = extract_in_process(input) {
        assert!(may_be_document(input) && text.len() <= TEXT_BYTES_MAX);
        assert!(text.chars().all(|c| c == '\n' || !c.is_control()));
    }
}
