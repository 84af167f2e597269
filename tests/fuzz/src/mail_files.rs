//! Readers of mbox files and Maildirs: every message is accounted for, UIDs ascend, and the output
//! is bounded.

use std::{fs, io::Cursor};

use mailrook_migrate_formats::{
    Entry, FolderReader, Format, Source,
    mbox::{Splitter, read},
    read_decompressed,
};

use crate::Target;

pub(crate) const MBOX: Target = Target {
    name: "mbox",
    run: mbox,
    seeds: || {
        let compressed = COMPRESSED.iter().filter_map(|file| hex::decode(file).ok());
        [DOVECOT, OTHERS].map(<[u8]>::to_vec).into_iter().chain(compressed).collect()
    },
    dictionary: &[
        b"\n\n",
        b"\r\n",
        b"\nFrom a Tue Mar  3 09:00:00 2015\n",
        b"\nFrom \n",
        b">From ",
        b"Content-Length: 1\n",
        b"X-IMAP: 1 4294967295\n",
        b"X-UID: 2\n",
        b"X-Mailrook-Export: {\"unterminated\":true}\n",
        b"=?utf-8?q?=C3=BC?=",
        b",\"",
    ],
    len_max: 6_000,
    rounds: 5_000,
};

pub(crate) const MAILDIR: Target = Target {
    name: "maildir",
    run: maildir,
    seeds: || vec![DOVECOT_METADATA.to_vec(), COURIER_METADATA.to_vec()],
    dictionary: &[b"|", b"\n", b" :", b"4294967295", b" P", b"\\2e", b"&-", b"\t", b"-user="],
    len_max: 1_000,
    rounds: 1_000,
};

const DOVECOT: &[u8] = include_bytes!("../../../migrate/formats/samples/dovecot.mbox");
const OTHERS: &[u8] =
    b"From - Tue Mar 03 09:00:00 2015\r\nX-Mozilla-Status: 0001\r\nA: 1\r\n\r\n>From b\r\n\r\n\
From 1@xxx Fri Oct 30 09:33:41 +0000 2020\r\nX-Gmail-Labels: Inbox,\"a, b\",Unread\r\nA: 2\r\n\r\n";

/// A message in gzip, bzip2, Dovecot's LZ4, zstd and xz.
const COMPRESSED: [&str; 5] = [
    "1f8b0800000000000003732bcacfb552487448ad48cc2dc849d52b492d2ee10a2e4dca4a4d2eb15248afe2e22a49ad28e102004e4340b527000000",
    "425a6839314159265359b1cc1a8b000005df80001040011010410008003a16de502000222013d23d351b26d50a00311a69a34ab952e483eba608c0a1b31acf7ce242bf8a0430c16bf177245385090b1cc1a8b0",
    "446f7665636f742d4c5a340d2a9bc5000100000000002af01946726f6d3a2061406578616d706c652e746573740a5375626a6563743a206c7a340a0a746578740a",
    "28b52ffd005848010046726f6d3a2061406578616d706c652e746573740a5375626a6563743a207a7374640a0a746578740a010000",
    "fd377a585a000004e6d6b4460200210116000000742fe5a30100115375626a6563743a20787a0a0a746578740a0000002e21c8e21c07884f00012a124b0854bc1fb6f37d010000000004595a",
];

/// Files of a Maildir that the input's parts go to, in order.
const METADATA_FILES: [&str; 8] = [
    "dovecot-uidlist",
    "dovecot-keywords",
    "dovecot-acl",
    "subscriptions",
    "courierimapuiddb",
    "courierimapkeywords/:list",
    "courierpop3dsizelist",
    "courierimapsubscribed",
];
const DOVECOT_METADATA: &[u8] =
    b"3 V7 N2 Gab\n1 Px O1 :a\n3 :b:2,\n|0 $Label1\n25 z\n|user=bob lr\n|V\t2\n\nEntw&APw-rfe\t2015\n";
const COURIER_METADATA: &[u8] =
    b"||||1 7 5\n1 a\n4 b\n|x\ny\n\na:1 0\n|/3 4 7\na:2,S 43 1:7:0\n|INBOX.a.b\n";

/// Reads an mbox, which may be compressed.
///
/// # Panics
/// If bytes are lost between messages, UIDs do not ascend, or decompression exceeds its limit.
pub fn mbox(input: &[u8]) {
    const DECOMPRESSED_BYTES_MAX: usize = 1 << 16;
    let Ok(file) = read_decompressed(input.to_vec(), DECOMPRESSED_BYTES_MAX) else {
        return;
    };
    assert!(file.len() <= DECOMPRESSED_BYTES_MAX.max(input.len()));
    let Ok(splitter) = Splitter::new(&file[..], file.len()) else {
        return;
    };
    let (mut end, mut count) = (None, 0);
    for raw in splitter {
        let raw = raw.expect("no message is larger than the file");
        let start = raw.offset as usize;
        assert!(matches!(&file[end.unwrap_or(start)..start], b"" | b"\n" | b"\r\n"));
        let bytes = [raw.separator, raw.content].concat();
        assert!(file[start..].starts_with(&bytes));
        (end, count) = (Some(start + bytes.len()), count + 1);
    }
    assert!(matches!(&file[end.unwrap_or(file.len())..], b"" | b"\n" | b"\r\n"));
    // A first message may be bookkeeping.
    let entries = read(Cursor::new(file), "input").map_or(0, check_entries);
    assert!((entries..=entries + 1).contains(&count));
}

/// Reads a Maildir of two messages, whose metadata files are the input's parts between `|`.
///
/// # Panics
/// If a message is lost, or UIDs do not ascend.
pub fn maildir(input: &[u8]) {
    let root = tempfile::tempdir().expect("a temporary directory");
    let messages = ["cur/a:2,Sa", "cur/b:2,z"].map(|name| (name, &b"A: b\n"[..]));
    let metadata = METADATA_FILES.into_iter().zip(input.split(|byte| *byte == b'|'));
    for (name, content) in metadata.chain(messages).filter(|(_, content)| !content.is_empty()) {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap_or(&path)).expect("a writable directory");
        fs::write(path, content).expect("a writable directory");
    }
    let source = Source::open(Format::Maildir, root.path()).expect("it has `cur`");
    assert_eq!(check_entries(source.folders[0].open().expect("its files are readable")), 2);
}

/// Checks the UIDs, and returns the number of messages, whether readable or not.
fn check_entries(reader: FolderReader) -> usize {
    let (mut last, mut is_numbered, mut count) = (None, true, 0);
    for entry in reader.entries {
        count += usize::from(!matches!(entry, Entry::Warning(_)));
        let Entry::Message(_, message) = entry else {
            continue;
        };
        if message.uid.is_some() {
            assert!(is_numbered && message.uid > last && message.uid < reader.folder.uid_next);
        }
        (last, is_numbered) = (message.uid, message.uid.is_some());
    }
    count
}
