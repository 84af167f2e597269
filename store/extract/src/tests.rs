//! Documents from LibreOffice (see tests/documents/make.py), and constructs of other programs.

use std::{
    fs,
    io::{Read, Write},
};

use flate2::{
    Compression,
    read::GzDecoder,
    write::{DeflateEncoder, ZlibEncoder},
};

use crate::{Extraction, TEXT_BYTES_MAX, extract_in_process, may_be_document};

const LETTERS: &str = "letter.pdf restricted.pdf letter.odt letter.docx letter.doc letter.rtf";
const SHEETS: &str = "sheet.ods sheet.xlsx sheet.xls";
const SLIDES: &str = "slides.odp slides.pptx slides.ppt.gz";

pub(crate) fn fixture(name: &str) -> Vec<u8> {
    let file = fs::read(format!("tests/documents/{name}")).unwrap();
    let mut unpacked = Vec::new();
    let is_packed = GzDecoder::new(&file[..]).read_to_end(&mut unpacked).is_ok();
    if is_packed { unpacked } else { file }
}

pub(crate) fn text(document: &[u8]) -> String {
    assert!(may_be_document(document));
    match extract_in_process(document) {
        Extraction::Text(text) => text.trim_end().replace('\n', " "),
        Extraction::Unreadable(reason) => format!("[{reason}]"),
    }
}

fn assert_found(names: &str, phrases: &[&str]) {
    let sentences = include_str!("../tests/documents/sentences.txt").lines();
    let common = sentences.chain(["Watermelon & lime", "Marginal remark"]);
    for name in names.split(' ') {
        let text = text(&fixture(name));
        for phrase in common.clone().chain(phrases.iter().copied()) {
            assert!(text.contains(phrase), "{name} lacks {phrase:?}: {text}");
        }
        for markup in ["concealed", "Noto", "Click to", "<number>"] {
            assert!(!text.contains(markup), "{name} has {markup:?}: {text}");
        }
    }
}

pub(crate) fn zip(parts: &[(&str, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut output = Vec::new();
    let mut archive = rawzip::ZipArchiveWriter::new(&mut output);
    for (name, content) in parts {
        let file = archive.new_file(*name).compression_method(rawzip::CompressionMethod::DEFLATE);
        let (mut entry, config) = file.start().unwrap();
        let mut writer = config.wrap(DeflateEncoder::new(&mut entry, Compression::fast()));
        writer.write_all(content.as_ref()).unwrap();
        let (encoder, descriptor) = writer.finish().unwrap();
        encoder.finish().unwrap();
        entry.finish(descriptor).unwrap();
    }
    archive.finish().unwrap();
    output
}

/// One page without a cross-reference table. Its content follows two deleted streams, and is also
/// the form `/Self`.
fn pdf(font: &str, content: &str) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    write!(encoder, "BT /F 10 Tf 12 TL {content} ET").unwrap();
    let stream = encoder.finish().unwrap();
    let head = format!(
        "\n%PDF-1.4\n1 0 obj <</Type/Catalog/Pages 2 0 R>> endobj\n\
         2 0 obj <</Type/Pages/Kids[3 0 R]>> endobj\n\
         3 0 obj <</Type/Page/Contents[null 9 0 R 4 0 R]\
         /Resources<</Font<</F<<{font}>>>>/XObject<</Self 4 0 R>>>>>> endobj\n\
         4 0 obj <</Subtype/Form/Filter/FlateDecode/Length {}>> stream\n",
        stream.len()
    );
    [head.as_bytes(), &stream, b"\nendstream endobj\ntrailer <</Root 1 0 R>>"].concat()
}

#[test]
fn letters_are_read_in_all_scripts() {
    assert_found(
        LETTERS,
        &[
            "Running header",
            "Anchor ",
            "Follow this link",
            "Donaudampfschifffahrt is very",
            "very well-established",
            "这句话很长所以必须换行才能放下",
            "SPACED TITLE",
            "Left Right",
        ],
    );
}

#[test]
fn spreadsheets_are_read_with_numbers_and_comments() {
    let long = "ещё ".repeat(1100) + "конец";
    assert_found(SHEETS, &[&long, "Ledger", " Running header", "Left Right", "4711 12.5 3.217"]);
}

#[test]
fn slides_are_read_with_speaker_notes() {
    assert_found(SLIDES, &[]);
}

#[test]
fn pdf_words_are_assembled_from_glyphs() {
    let names = "/Encoding<</Differences[1/f_i/eacute/afii10021/afii10065/Omega/uni05D0]>>";
    let japanese = "/Encoding/90ms-RKSJ-H/DescendantFonts[<</CIDSystemInfo<</Ordering(Japan1)>>>>]";
    let unicode = "/ToUnicode/Identity-H/DescendantFonts[<</DW 500>>]";
    for (font, content, expected) in [
        ("", "[(ker)-30(ned)-250(a)-250(gap)]TJ", "kerned a gap"),
        ("", "(one)Tj (two)' 0 0 (three)\"", "one two three"),
        ("", "0 1 -1 0 0 0 Tm (tur)Tj (ned)Tj", "turned"),
        ("", "[(M\\250)490(uller)]TJ", "Müller"),
        ("", "[(b)480(bo)480(o)]TJ", "bo"),
        ("", "(in-)' (Page 2)' (voice)'", "in- Page 2 voice invoice"),
        ("", "(loop )Tj /Self Do", "loop loop"),
        ("", "(un)Tj Q (paired)Tj", "unpaired"),
        (unicode, "<04140430>Tj", "Да"),
        (names, "<0102200304200520 06>Tj", "fié Да Ω א"),
        (japanese, "[<93fa>-200<967b>-200<4142>]TJ", "日本AB"),
    ] {
        assert_eq!(text(&pdf(font, content)), expected);
    }
}

#[test]
fn deleted_text_and_metadata_are_left_out() {
    let word = "<p><t>a</t><del><t>b</t></del><instrText>c</instrText>\n<t>&#233;</t></p>";
    assert_eq!(text(&zip(&[("word/document2.xml", word)])), "aé");
    let cells = "<c t='s'><v>7</v></c><c t='b'><v>1</v></c>\
                 <c><f>SUM</f><v>8</v></c><c><is><t>inline</t></is></c>";
    assert_eq!(text(&zip(&[("xl/worksheets/a.xml", cells)])), "8 inline");
    let flat = b"<!DOCTYPE d [<!ENTITY e 'entity'>]><office:document>\
                 <p>wo<annotation><date>1</date><p>note</p></annotation>rd&e;</p>";
    assert_eq!(text(flat), "note word");
    let rtf = br"{\rtf1{\fonttbl{\f1\fcharset204 Arial;}}{\deleted b}{\f1\'c4\'e0} \'e9\u-21504?}";
    assert_eq!(text(rtf), "Да é가");
}

#[test]
fn unreadable_documents_have_a_reason() {
    assert_eq!(text(&fixture("locked.pdf")), "[encrypted]");
    assert_eq!(text(&zip(&[("[Content_Types].xml", "a")])), "[unsupported format]");
    assert_eq!(text(&fixture("letter.docx")[..3000]), "[damaged]");
    assert!(!may_be_document(b"\x89PNG\r\n") && !may_be_document(b""));
}

#[test]
fn truncated_documents_give_part_of_their_text_or_none() {
    for name in [LETTERS, SHEETS, SLIDES].join(" ").split(' ') {
        let document = fixture(name);
        for eighths in 1..8 {
            text(&document[..document.len() * eighths / 8]);
        }
    }
    for name in ["letter.pdf", "letter.rtf"] {
        let document = fixture(name);
        assert!(text(&document[..document.len() - 500]).contains("García"), "{name}");
    }
}

#[test]
fn huge_or_deeply_nested_part_costs_only_its_own_text() {
    for filler in ["<r>".repeat(2000), " ".repeat(TEXT_BYTES_MAX + 1)] {
        let body = format!("<p><t>before</t>{filler}<t>after</t></p>");
        let parts = [("word/footer1.xml", "<p><t>footer</t></p>"), ("word/document.xml", &body)];
        assert_eq!(text(&zip(&parts)), "before footer");
    }
    let rtf = format!("{{\\rtf1 before{}after", "{".repeat(2000));
    assert_eq!(text(rtf.as_bytes()), "before");
    let content = format!("(before)'{}(after)'", " ".repeat(8 << 20));
    assert_eq!(text(&pdf("", &content)), "before");
}

#[test]
fn text_is_cut_at_a_character_boundary() {
    let paragraph = format!("<p>{}</p>", "𠮷".repeat(400_000));
    let text = text(format!("<office:document>{}", paragraph.repeat(3)).as_bytes());
    assert!((TEXT_BYTES_MAX - 4..TEXT_BYTES_MAX).contains(&text.len()));
}
