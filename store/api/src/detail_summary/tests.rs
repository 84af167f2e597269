use mailrook_mime::{parse_message, select_header_fields};
use mailrook_shard::{BodySource, read_thread_keys};
use proptest::{collection::vec, prelude::*, sample::select};

use super::{DetailSummary, HEADER_BYTES_MAX, OMITTED_MAX, add_summary};
use crate::{ParsedMessageDetail, PreparedMessage, chunk_codec::compress_chunk};

const PIECES: &[&[u8]] = &[
    b"To: a@x\r\n",
    b"tO : b\n",
    b"Subject:",
    b"X-A: 1\r\n",
    b"X-A",
    b"Received: x\r\n",
    b"DKIM-Signature: b\r\n",
    b"Authentication-Results: x\r\n",
    b"From a@x 10:00\n",
    b" folded\r\n",
    b"\t",
    b":",
    b"\r",
    b"\0\xff",
    b"text\r\n",
    b"\n",
];

const NAMES: &[&str] = &[
    "TO",
    "subject",
    "From",
    "x-a",
    "X-Absent",
    "Received",
    "Authentication-Results",
    "X-Spam-Status",
    "",
];

fn stored(raw: &[u8]) -> Vec<u8> {
    let prepared = PreparedMessage::new(raw).unwrap();
    prepared.to_new_body(BodySource::Inline(Vec::new())).detail
}

fn remove_summary(detail: &mut Vec<u8>) {
    if let Some((keys, _, rest)) = super::split(detail) {
        *detail = [&[super::V3][..], keys, rest].concat();
    }
}

proptest! {
    #[test]
    fn summary_selects_the_same_bytes_as_the_header(
        pieces in vec(select(PIECES), 0..12),
        names in vec(select(NAMES), 1..4),
    ) {
        let raw = pieces.concat();
        let header = &raw[..parse_message(&raw).header_end() as usize];
        let detail = stored(&raw);
        let summary = DetailSummary::of(&detail);
        prop_assert!(summary.header_with(&["To", "Subject"]).is_some());
        for names in NAMES.chunks(1).chain([names.as_slice()]) {
            let Some(fields) = summary.header_with(names) else { continue };
            for prefix in ["", "Received: here\r\nX-Spam-Status: No\r\n"] {
                let selected = |own: &[u8]| {
                    select_header_fields(&[prefix.as_bytes(), own].concat(), names, false)
                };
                prop_assert_eq!(selected(fields), selected(header));
            }
        }
    }
}

#[test]
fn summary_keeps_its_format() {
    let raw = b"X-A: 1\r\nContent-Transfer-Encoding: base64\r\nx-a: 2\r\n\r\nSGk=";
    let older = b"\x02\x08\x07\0\0\0\0\0\0\0rest";
    let mut detail = add_summary(older.to_vec(), raw, &parse_message(raw).structure);
    let sample = b"\x03\x08\x07\0\0\0\0\0\0\0\x01\x23Content-Transfer-Encoding: base64\r\n\
        \x02\xbf\x54\x08\x35\0\0\0\x02\0\0\0rest";
    assert_eq!(detail, sample);
    assert_eq!(read_thread_keys(sample), Some(vec![7]));
    let summary = DetailSummary::of(sample);
    assert_eq!(Vec::from_iter(summary.part_sizes()), [(53, 2)]);
    assert_eq!(summary.header_with(&["X-A"]), None);
    remove_summary(&mut detail);
    assert_eq!(detail, older);
}

#[test]
fn oversized_headers_are_not_summarized() {
    let long = format!("Subject: {}\r\n", "x".repeat(HEADER_BYTES_MAX));
    let many = Vec::from_iter((0..2 * OMITTED_MAX).map(|n| format!("X-{n}: x\r\n")));
    for raw in [long, many.concat()] {
        let detail = stored(raw.as_bytes());
        assert_eq!(DetailSummary::of(&detail).header_with(&["To"]), None);
        assert!(ParsedMessageDetail::decode(&detail).is_ok());
    }
}

#[test]
fn restored_message_gains_a_summary() {
    let raw = b"Subject: x\r\n\r\ntext";
    let prepared = PreparedMessage::new(raw).unwrap();
    let mut body = prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec()));
    remove_summary(&mut body.detail);
    let restored = PreparedMessage::from_stored(body).unwrap();
    let body = restored.to_new_body(BodySource::Inline(Vec::new()));
    assert_eq!(body.detail, stored(raw));
}

/// Signed reply on one of five mailing lists, from an author who writes only once.
fn list_post(n: u32) -> String {
    let random = |label: &str| blake3::hash(format!("{label}{n}").as_bytes()).to_string();
    let [user, topic, id, parent, root] = ["u", "t", "i", "p", "r"].map(random);
    let signature = ["1", "2", "3", "4", "5", "6", "7", "8"].map(random).concat();
    let (list, minute) = (n % 5, n % 60);
    format!(
        "Return-Path: <dev{list}-return-{n}@lists.example.org>\r\n\
         Received: from mx.example.net by lists.example.org id {signature:.12}\r\n\
         Received-SPF: pass (domain of {user:.8}@example.net designates 192.0.2.{minute})\r\n\
         Authentication-Results: lists.example.org; dkim=pass header.b={signature:.8}\r\n\
         DKIM-Signature: v=1; a=rsa-sha256; d=example.net; b={signature}\r\n\
         X-Spam-Status: No, score=-0.{minute} tests=DKIM_SIGNED,DKIM_VALID,SPF_PASS\r\n\
         From: \"{user:.14}\" <{user:.8}@example.net>\r\nTo: dev{list}@lists.example.org\r\n\
         Subject: Re: {topic:.40}\r\nDate: Tue, 3 Mar 2026 10:{minute:02}:00 +0100\r\n\
         Message-ID: <{id:.32}@example.net>\r\nIn-Reply-To: <{parent:.32}@example.com>\r\n\
         References: <{root:.32}@example.org>\r\n <{parent:.32}@example.com>\r\n\
         List-Id: <dev{list}.lists.example.org>\r\n\
         List-Post: <mailto:dev{list}@lists.example.org>\r\n\
         List-Unsubscribe: <mailto:dev{list}-unsubscribe@lists.example.org>\r\n\
         Precedence: bulk\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=UTF-8\r\n\
         Content-Transfer-Encoding: quoted-printable\r\n\r\nI agree.\r\n"
    )
}

#[test]
fn summary_adds_at_most_250_bytes_on_disk() {
    // RocksDB compresses details in blocks of 16 KiB, at the zstd level of bodies.
    let bytes_per_message = |details: &[Vec<u8>]| {
        let blocks = details.chunks((16 << 10) / details[0].len());
        let lens = blocks.map(|block| compress_chunk(&block.concat()).bytes.len());
        lens.sum::<usize>() / details.len()
    };
    let mut details = Vec::from_iter((0..300).map(|n| stored(list_post(n).as_bytes())));
    let with_summary = bytes_per_message(&details);
    details.iter_mut().for_each(remove_summary);
    let added = with_summary - bytes_per_message(&details);
    assert!(added <= 250, "{added} bytes");
}
