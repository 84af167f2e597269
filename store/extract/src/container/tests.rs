//! Generated archives and Outlook messages.

use std::io::{Cursor, Write};

use memchr::memmem;

use super::tnef::SIGNATURE;
use crate::{
    TEXT_BYTES_MAX, format,
    tests::{fixture, text, zip},
};

/// Tag and value of a property.
type Property<'v> = (u32, &'v [u8]);

fn wide(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn numbers(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn tnef(attributes: &[(u32, &[u8])]) -> Vec<u8> {
    let mut file = [SIGNATURE, b"\0\0"].concat();
    for (id, data) in attributes {
        file.extend([b"\x01", &*numbers(&[*id, data.len() as u32]), data, b"\0\0"].concat());
    }
    file
}

/// A TNEF property list, which begins with a time, two named properties and a list of numbers.
fn property_list(properties: &[Property<'_>]) -> Vec<u8> {
    let mut list = numbers(&[properties.len() as u32 + 4, 0x0039_0040, 7, 7]);
    list.extend(numbers(&[0x8000_000b, 7, 7, 7, 7, 0, 7, 1]));
    list.extend(numbers(&[0x8001_0003, 7, 7, 7, 7, 1, 6, 7, 7, 1]));
    list.extend(numbers(&[0x6000_1003, 2, 7, 7]));
    for (tag, value) in properties {
        list.extend([&*numbers(&[*tag, 1, value.len() as u32]), value].concat());
        list.resize(list.len().next_multiple_of(4), 0);
    }
    list
}

/// A `.msg` file in code page 1251. Each property is in the storage at its path.
fn msg(properties: &[(&str, Property<'_>)]) -> Vec<u8> {
    let mut file = cfb::CompoundFile::create(Cursor::new(Vec::new())).unwrap();
    let short = [vec![0; 32], numbers(&[0x3ffd_0003, 0, 1251, 0])].concat();
    file.create_stream("/__properties_version1.0").unwrap().write_all(&short).unwrap();
    for (storage, (tag, value)) in properties {
        file.create_storage_all(format!("/{storage}")).unwrap();
        let path = format!("/{storage}/__substg1.0_{tag:08X}");
        file.create_stream(path).unwrap().write_all(value).unwrap();
    }
    file.into_inner().into_inner()
}

fn assert_text(document: &[u8], present: &[&str], absent: &[&str]) {
    let text = text(document);
    for phrase in present.iter().chain(absent) {
        assert_eq!(text.contains(phrase), present.contains(phrase), "{phrase:?} in {text:.2000}");
    }
}

#[test]
fn archive_gives_names_and_the_text_of_each_format() {
    let eml =
        b"Message-ID: <a@x>\nSubject: Minutes\nContent-Transfer-Encoding: base64\n\nYWdlbmRh\n";
    let archive = zip(&[
        ("offers/Müller.docx", fixture("letter.docx")),
        ("misnamed.txt", fixture("sheet.xls")),
        ("README", b"plain words".to_vec()),
        ("list.csv", wide("\u{feff}Jürgen;4711")),
        ("page", b"<html><style>margin</style>caf&eacute;".to_vec()),
        ("part.HTM", b"<blockquote>fragment".to_vec()),
        ("saved", eml.to_vec()),
        ("site/content.xml", b"<a>not OpenDocument</a>".to_vec()),
        ("photo.jpg", [&[0; 100][..], b"pixels"].concat()),
        ("__MACOSX/._README", b"finder".to_vec()),
    ]);
    let present = "offers/Müller.docx|Donaudampfschifffahrt|Ledger|plain words|Jürgen;4711|café|\
                   fragment|Minutes|agenda|not OpenDocument|photo.jpg";
    let absent = ["margin", "blockquote", "pixels", "finder", "MACOSX"];
    assert_text(&archive, &Vec::from_iter(present.split('|')), &absent);
    assert_text(&zip(&[("a.pdf", fixture("letter.pdf"))]), &["García"], &[]);
}

#[test]
fn archive_has_names_in_a_dos_code_page_and_encrypted_members() {
    let mut archive = zip(&[("M?ller.txt", "secret"), ("b.txt", "public")]);
    let directory = memmem::find(&archive, b"PK\x01\x02").unwrap();
    // The first entry's flags and name.
    archive[directory + 8] |= 1;
    archive[directory + 47] = 0x81;
    assert_eq!(text(&archive), "Müller.txt b.txt public");
}

#[test]
fn containers_are_read_one_level_deep() {
    let message = tnef(&[(0x8004, b"subject"), (0x8010, b"name.txt"), (0x800f, b"deep")]);
    let archive = zip(&[("inner.zip", zip(&[("a.txt", "deep")])), ("winmail.dat", message)]);
    assert_eq!(text(&archive), "inner.zip winmail.dat subject name.txt");
    assert_eq!(text(&tnef(&[(0x8010, b"a.zip"), (0x800f, &archive)])), "a.zip");
}

#[test]
fn bad_or_huge_member_costs_only_its_own_text() {
    let archive = zip(&[
        ("locked.pdf", fixture("locked.pdf")),
        ("cut.docx", fixture("letter.docx")[..3000].to_vec()),
        ("huge.txt", format!("start {}", "x".repeat(TEXT_BYTES_MAX)).into_bytes()),
        (
            "larger.rtf",
            format!("{{\\rtf1 last\\par\\bin{0} {1}}}", 5 << 20, "x".repeat(5 << 20)).into_bytes(),
        ),
    ]);
    assert_text(&archive, &["locked.pdf cut.docx", "start x", "x last"], &[]);
}

#[test]
fn skipped_steps_are_marked_but_not_read() {
    let mut output = Vec::new();
    format::read(zip(&[("a", "third"), ("b", "2nd")]), 2, &mut output).unwrap();
    assert_eq!(output, b"\0\0\0third\n");
}

#[test]
fn winmail_gives_subject_bodies_and_attachments() {
    let rtf = compressed_rtf::compress_rtf(r"{\rtf1\ansi rich Gr\'fc\'dfe}").unwrap();
    let bodies = property_list(&[(0x1009_0102, &rtf), (0x1013_001f, &wide("<b>bold</b>"))]);
    let attached = [&[0; 16][..], &tnef(&[(0x800c, b"forwarded")])].concat();
    let file = tnef(&[
        (0x0006_9007, &numbers(&[1251, 0])),
        (0x0001_8004, b"\xc4\xe0\0"),
        (0x0006_9003, &bodies),
        (0x0006_800f, b"\xcd\xe5\xf2"),
        (0x0006_800f, "Übung".as_bytes()),
        (0x0006_800f, &fixture("letter.docx")),
        (0x0006_9005, &property_list(&[(0x3707_001f, &wide("Long name.docx\0"))])),
        (0x0006_9005, &property_list(&[(0x3701_000d, &attached)])),
    ]);
    let present = ["Да", "rich Grüße", "bold", "Donaudampf", "Long name.docx", "forwarded"];
    assert_text(&file, &present, &["<b>"]);
    assert_text(&file, &["Нет", "Übung"], &[]);
}

#[test]
fn damaged_winmail_keeps_the_text_before_the_damage() {
    let rtf = compressed_rtf::compress_rtf(r"{\rtf1 rich}").unwrap();
    let file = tnef(&[(0x8004, b"subject"), (0x9003, &property_list(&[(0x1009_0102, &rtf)]))]);
    for at in 24..file.len() {
        assert_text(&file[..at], &["subject"], &[]);
        for byte in [0, 0xff] {
            let mut damaged = file.clone();
            damaged[at] = byte;
            assert_text(&damaged, &["subject"], &[]);
        }
    }
}

#[test]
fn outlook_message_gives_subject_bodies_and_attachments() {
    let rtf = compressed_rtf::encode_rtf(r"{\rtf1 uncompressed}").unwrap();
    let (first, second) = ("__attach_version1.0_#00000000", "__attach_version1.0_#00000001");
    let attached = format!("{second}/__substg1.0_3701000D");
    let file = msg(&[
        (".", (0x0037_001f, &wide("Angebot für"))),
        (".", (0x1000_001e, b"\xc4\xe0")),
        (".", (0x1009_0102, &rtf)),
        (".", (0x007d_001e, b"Received: transport")),
        ("__nameid_version1.0", (0x1013_0102, b"index")),
        (first, (0x3707_001f, &wide("figures.xlsx"))),
        (first, (0x3701_0102, &fixture("sheet.xlsx"))),
        (&attached, (0x1000_001e, b"forwarded")),
        (&format!("{attached}/{first}"), (0x3701_0102, b"too deep")),
    ]);
    let present = ["Angebot für", "Да", "uncompressed", "figures.xlsx", "Ledger", "forwarded"];
    assert_text(&file, &present, &["transport", "index", "too deep"]);
}
