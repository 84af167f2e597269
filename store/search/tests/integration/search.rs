//! Results of SEARCH (RFC 9051 §6.4.4), and checks that the signature never hides one.

use crate::{
    signature,
    support::{crlf, typical_mail},
};
use mailrook_mime::{SearchScope, collect_searchable_text, parse_message};
use mailrook_search::{SearchNgrams, SearchSignature, TextMatcher};

/// Results of HEADER SUBJECT, BODY and TEXT; the signature must allow each match.
fn found(raw: &[u8], needle: &str) -> [bool; 3] {
    let derived = parse_message(raw);
    let matcher = TextMatcher::new(needle);
    let signature = SearchSignature::of_message(raw, &derived.structure);
    let header = &raw[..derived.header_end() as usize];
    let found = [
        matcher.matches_header_field(header, "subject"),
        matcher.matches_body(raw, &derived.structure),
        matcher.matches_text(raw, &derived.structure),
    ];
    for (scope, found) in
        [SearchScope::Header, SearchScope::Body, SearchScope::Text].into_iter().zip(found)
    {
        assert!(!found || signature.may_contain(scope, matcher.ngrams()), "{needle} in {scope:?}");
    }
    found
}

const NOWHERE: [bool; 3] = [false; 3];
const SUBJECT: [bool; 3] = [true, false, true];
const BODY: [bool; 3] = [false, true, true];
const OTHER_HEADER: [bool; 3] = [false, false, true];

#[test]
fn headers_are_searched_decoded() {
    let raw = crlf(
        "Subject: =?iso-8859-1?Q?Gr=FC=DFe?= =?utf-8?B?IGF1cyBLw7ZsbiDigqw=?=\nX-Other: folded\n value\n\nbody",
    );
    assert_eq!(found(&raw, "GRÜSSE AUS köln €"), SUBJECT);
    assert_eq!(found(&raw, "=?utf-8?"), NOWHERE);
    assert_eq!(found(&raw, "Subject: Grü"), OTHER_HEADER);
    assert_eq!(found(&raw, "folded value"), OTHER_HEADER);
    assert_eq!(found(&raw, "valuebody"), NOWHERE);
    assert_eq!(found(&raw, "body"), BODY);
    assert_eq!(found(&raw, ""), [true; 3]);
    assert!(!TextMatcher::new("").matches_header_field(&raw, "Missing"));
}

#[test]
fn bodies_are_decoded_from_transfer_encoding_and_charset() {
    let raw = crlf(
        "Content-Type: multipart/mixed; boundary=b\n\npreamble\n--b\nContent-Type: text/plain; charset=iso-8859-15\nContent-Transfer-Encoding: quoted-printable\n\n\
         Preis: 5=A4 f=\n=FCr alle\n--b\nContent-Type: text/html; charset=utf-8\nContent-Transfer-Encoding: base64\n\nPGI+0J/RgNC40LI=\n0LXRgjwvYj4=\n\
         --b\nContent-Type: text/plain; charset=shift_jis\nContent-Transfer-Encoding: base64\n\nk/qWe4zq\n--b\nContent-Type: text/plain; charset=utf-16\nContent-Transfer-Encoding: base64\n\n//5IAGkA\n\
         --b\nContent-Type: application/pdf\n\nattached\n--b--\nepilogue",
    );
    for needle in ["5€ für", "<b>привет</b>", "日本語", "hi"] {
        assert_eq!(found(&raw, needle), BODY, "{needle}");
    }
    for needle in ["preamble", "epilogue", "attached", "k/qwe"] {
        assert_eq!(found(&raw, needle), NOWHERE, "{needle}");
    }
    assert_eq!(found(&raw, "application/pdf"), OTHER_HEADER);
}

#[test]
fn messages_within_and_names_of_attachments() {
    let raw = crlf(
        "Content-Type: multipart/mixed; boundary=b\n\n--b\nContent-Type: message/rfc822\n\nSubject: inner subject\n\ninner body\n--b\nContent-Disposition: attachment; filename*0*=utf-8''na%C3%AF;\n filename*1*=ve.txt\nContent-Type: a/b\n\n--b\n\
         Content-Type: message/delivery-status\n\nStatus: 5.1.1\n--b\nContent-Transfer-Encoding: x-unknown\n\nas it stands\n--b--",
    );
    assert_eq!(found(&raw, "inner subject"), OTHER_HEADER);
    assert_eq!(found(&raw, "inner body"), BODY);
    assert_eq!(found(&raw, "naïve.txt"), OTHER_HEADER);
    assert_eq!(found(&raw, "status: 5.1.1"), BODY);
    assert_eq!(found(&raw, "as it stands"), BODY);
}

#[test]
fn text_is_read_as_it_reads() {
    let raw = crlf(
        "Subject: two\n\twords\nFrom: =?iso-2022-jp?B?GyRCRnwbKEI=?=\n =?iso-2022-jp?B?GyRCS1wbKEI=?=\nContent-Type: multipart/mixed; boundary=b\n\n\
         --b\nContent-Type: text/plain; charset=ibm850\nContent-Transfer-Encoding: quoted-printable\n\nDie K=81ndigung=\n kostet 1=FF000 EUR,\nzahlbar\tsofort.\n\
         --b\nContent-Type: text/html; charset=utf-8\n\n<p>Mit <b>freundlichen</b>\nGr&uuml;&szlig;en<br>Ku\u{308}nstler</p>\n--b--\n",
    );
    assert_eq!(found(&raw, "Two Words"), SUBJECT);
    assert_eq!(found(&raw, "日本"), OTHER_HEADER);
    for needle in [
        "Kündigung kostet",
        "Ku\u{308}ndigung",
        "1 000 eur, zahlbar sofort",
        "mit freundlichen Grüßen",
        "künstler",
        "<b>freundlichen</b> gr&uuml;",
    ] {
        assert_eq!(found(&raw, needle), BODY, "{needle}");
    }
    assert_eq!(found(&raw, "grüßenkünstler"), NOWHERE);
}

#[test]
fn every_recipient_is_found() {
    let to: String = (0..200_000).map(|n| format!(" user{n}@example.org,\r\n")).collect();
    let raw = format!("To:{to} last@example.net\r\nSubject: x\r\n\r\nbody").into_bytes();
    let derived = parse_message(&raw);
    let matcher = TextMatcher::new("last@example.net");
    assert!(matcher.matches_header_field(&raw[..derived.header_end() as usize], "to"));
    assert_eq!(found(&raw, "last@example.net"), OTHER_HEADER);
    assert_eq!(found(&raw, "x"), SUBJECT);
}

#[test]
fn needles_across_the_pieces_that_are_decoded_at_a_time() {
    let mut raw = b"Subject: x\r\n\r\n".to_vec();
    raw.extend(std::iter::repeat_n(b'.', (64 << 10) - 3));
    raw.extend_from_slice("Übergang".as_bytes());
    raw.extend(std::iter::repeat_n(b'.', 64 << 10));
    assert_eq!(found(&raw, ".übergang."), BODY);
    assert_eq!(found(&raw, "übergänge"), NOWHERE);
    // Blanks at the end of one piece and the beginning of the next, or alone in one.
    for blanks in [1_000, 200_000] {
        let head = format!("Subject: x\r\n\r\n{}", ".".repeat((64 << 10) - 500));
        let raw = format!("{head}abc{}def", " ".repeat(blanks));
        assert_eq!(found(raw.as_bytes(), "abc def"), BODY);
    }
}

#[test]
fn a_signature_of_another_version_excludes_nothing() {
    let signature = signature(b"Subject: x\r\n\r\nbody");
    let matcher = TextMatcher::new("absent");
    let asked = |bytes: &[u8]| {
        SearchSignature::bytes_may_contain(bytes, SearchScope::Text, matcher.ngrams())
    };
    let bytes = signature.as_bytes().to_vec();
    assert!(!asked(&bytes));
    assert_eq!(SearchSignature::from_bytes(bytes.clone()), signature);
    let other_version = [&[bytes[0] + 1], &bytes[1..]].concat();
    assert!(!asked(&[&[1], &bytes[1..]].concat()), "version 1 is known");
    for damaged in
        [&b""[..], &bytes[..1], &bytes[..bytes.len() - 1], &other_version, &[1, 200, 200]]
    {
        assert!(asked(damaged));
    }
}

/// Stored signatures are never rewritten, so other bytes for this message need a new version.
#[test]
fn version_4_keeps_its_stored_form() {
    let header: [u8; 64] = [
        40, 0, 0, 0, 64, 1, 0, 0, 0, 0, 0, 4, 0, 0, 0, 64, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 1,
        0, 0, 0, 16, 0, 2, 128, 0, 64, 0, 0, 64, 0, 0, 64, 0, 0, 0, 0, 0, 0, 16, 0, 0, 0, 0, 2, 0,
        0, 0, 0, 0, 16, 0, 0,
    ];
    let body: [u8; 64] = [
        0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 32, 0, 0, 18, 0, 128, 0,
        4, 0, 16, 0, 0, 32, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 64, 0, 32, 0, 0, 0, 0, 0, 8, 2, 0, 0,
        16, 0, 144, 0, 0, 0, 0,
    ];
    let stored = [&[4, 6, 6][..], &header[..], &body[..]].concat();
    assert_eq!(signature(b"Subject: Hi\r\n\r\nHello, world").as_bytes(), &stored[..]);
    let may_contain = |scope, needle| {
        SearchSignature::bytes_may_contain(&stored, scope, TextMatcher::new(needle).ngrams())
    };
    assert!(may_contain(SearchScope::Header, "subject"));
    assert!(may_contain(SearchScope::Body, "WORLD"));
    assert!(!may_contain(SearchScope::Text, "absent"));
}

#[test]
fn html_entities_are_found_decoded() {
    let raw = b"Content-Type: text/html\r\n\r\nDvo&rcaron;&aacute;k &rarr; of&filig;ce";
    for needle in ["Dvořák", "k → o", "office"] {
        assert_eq!(found(raw, needle), [false, true, true], "{needle}");
    }
}

#[test]
fn older_signatures_allow_for_undecoded_entities() {
    // As plain text, the entities stay undecoded, as they did in HTML up to version 2.
    let signature = signature(b"Subject: music\r\n\r\nDvo&rcaron;ak &rarr; Praha");
    for version in [1, 2] {
        let bytes = [&[version], &signature.as_bytes()[1..]].concat();
        let may_contain = |scope, needle| {
            SearchSignature::bytes_may_contain(&bytes, scope, TextMatcher::new(needle).ngrams())
        };
        for needle in ["Dvořak", "Dvor\u{30c}ak", "→ Praha"] {
            assert!(may_contain(SearchScope::Body, needle));
            assert!(may_contain(SearchScope::Text, needle));
        }
        assert!(may_contain(SearchScope::Header, "music"));
        assert!(!may_contain(SearchScope::Text, "Bedřich Smetana"));
    }
}

#[test]
fn version_2_signatures_exclude_words_of_other_scripts() {
    let raw = "Content-Type: text/plain; charset=utf-8\r\n\r\nПривет, κόσμος";
    let signature = signature(raw.as_bytes());
    let bytes = [&[2], &signature.as_bytes()[1..]].concat();
    let may_contain = |needle| {
        let matcher = TextMatcher::new(needle);
        SearchSignature::bytes_may_contain(&bytes, SearchScope::Body, matcher.ngrams())
    };
    assert!(may_contain("привет") && may_contain("κόσμος"));
    for needle in ["Достоевский", "καλημέρα", "استقبال", "ירושלים"]
    {
        assert!(!may_contain(needle), "{needle}");
    }
}

#[test]
fn a_long_text_is_never_excluded() {
    let raw = [&b"Subject: x\r\n\r\n"[..], &b"word ".repeat(2 << 20), b"needle"].concat();
    assert_eq!(found(&raw, "needle"), BODY);
    let scope = SearchScope::Body;
    assert!(signature(&raw).may_contain(scope, TextMatcher::new("absent").ngrams()));
    assert!(!signature(&raw).may_contain(SearchScope::Header, TextMatcher::new("absent").ngrams()));
}

#[test]
fn short_needles_are_never_excluded() {
    let signature = signature(b"Subject: x\r\n\r\n");
    for needle in ["", "q", "qz"] {
        for scope in [SearchScope::Header, SearchScope::Body, SearchScope::Text] {
            assert!(signature.may_contain(scope, TextMatcher::new(needle).ngrams()));
        }
    }
}

/// Measures how many of 400 (in dev builds 60) ordinary messages of 8 KB without a word are read in vain, and the
/// size of signatures. The limits stand well above the measured values, so that they fail when the signature is
/// broken.
#[test]
fn false_positives_on_ordinary_mail() {
    let mails: Vec<_> = (1..=if cfg!(debug_assertions) { 60 } else { 400 })
        .map(|seed| typical_mail(seed, 8 << 10))
        .collect();
    let derived: Vec<_> = mails.iter().map(|raw| parse_message(raw)).collect();
    let signatures: Vec<_> = mails.iter().map(|raw| signature(raw)).collect();
    let bytes: usize = signatures.iter().map(|signature| signature.as_bytes().len()).sum();
    println!("signature: {} bytes a message of 8 KB", bytes / derived.len());
    for (length, share_max) in [(4, 0.60), (6, 0.30), (8, 0.20), (10, 0.10)] {
        let mut words = crate::support::Words(length as u64 * 77 + 1);
        let (mut passed, mut absent) = (0_u32, 0_u32);
        for _ in 0..50 {
            let mut needle = String::new();
            while needle.len() < length {
                needle += &words.any_word();
            }
            needle.truncate(length);
            let matcher = TextMatcher::new(&needle);
            for ((raw, derived), signature) in mails.iter().zip(&derived).zip(&signatures) {
                if !matcher.matches_text(raw, &derived.structure) {
                    absent += 1;
                    passed += u32::from(may(signature, matcher.ngrams()));
                }
            }
        }
        let share = f64::from(passed) / f64::from(absent);
        println!("needles of {length} letters: {:.2} % of those without are read", share * 100.0);
        assert!(share < share_max, "{length}: {share}");
    }
}

fn may(signature: &SearchSignature, needle: &SearchNgrams) -> bool {
    signature.may_contain(SearchScope::Text, needle)
}

#[test]
fn texts_are_listed_by_scope() {
    let raw = crlf("Subject: a\nTo: b\n\nc\n");
    let structure = parse_message(&raw).structure;
    assert_eq!(
        collect_searchable_text(&raw, &structure, SearchScope::Header),
        ["Subject: a", "To: b"]
    );
    assert_eq!(collect_searchable_text(&raw, &structure, SearchScope::Body), ["c\r\n"]);
    assert_eq!(collect_searchable_text(&raw, &structure, SearchScope::Text).len(), 3);
}
