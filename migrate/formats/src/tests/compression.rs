use std::io::{self, Cursor, Read};

use super::*;
use crate::{compression::decompress, read_decompressed};

const TEXT: &[u8] = b"Subject: xz\n\ntext\n";

/// [`TEXT`] in each format. The xz block has two bytes of padding.
const XZ: &str = "fd377a585a000004e6d6b4460200210116000000742fe5a30100115375626a6563743a20787a0a0a746578740a0000002e21c8e21c07884f00012a124b0854bc1fb6f37d010000000004595a";
const BZIP2: &str = "425a6839314159265359455fedf1000002db8000104000001008001a1006502000310340d028f44669ea8352963c961451df8bb9229c284822aff6f880";
const PZSTD: &str =
    "502a4d18040000001f00000028b52ffd04589100005375626a6563743a20787a0a0a746578740a6ea0abaa";

/// Reader that ends a buffer after every byte.
struct ByteByByte(Cursor<Vec<u8>>);

impl Read for ByteByByte {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

#[test]
fn padding_and_skippable_frames_are_skipped_at_any_buffer_edge() {
    let bytes = |text: &str| hex::decode(text).unwrap();
    for (member, padding) in [
        (gzip(TEXT), "000000"),
        (bytes(BZIP2), "000000"),
        (bytes(XZ), "00000000"),
        (bytes(PZSTD), "5f2a4d180100000078"),
    ] {
        let file = [member.repeat(2), bytes(padding)].concat();
        let mut reader = decompress(ByteByByte(Cursor::new(file.clone()))).unwrap();
        let mut content = Vec::new();
        reader.read_to_end(&mut content).unwrap();
        assert_eq!(content, TEXT.repeat(2));
        assert!(read_decompressed([&file[..], TEXT].concat(), 100).is_err());
        assert!(read_decompressed(member[..10].to_vec(), 100).is_err());
    }
}

#[test]
fn mbox_with_a_flipped_bit_yields_no_altered_message() {
    let mbox = "From a Tue Mar  3 09:00:00 2015\nA: 1\n\ntext\n\n".repeat(3);
    let (root, intact) = (tree(&[]), gzip(mbox.as_bytes()));
    let path = root.path().join("old.mbox.gz");
    let open = |file: &[u8]| {
        fs::write(&path, file).unwrap();
        let source = Source::open(Format::Mbox, &path).unwrap();
        source.folders[0].open().map(Found::collect)
    };
    let expected = open(&intact).unwrap().messages;
    assert_eq!(expected.len(), 3);
    // The first two bytes are the magic number.
    for bit in 16..intact.len() * 8 {
        let mut file = intact.clone();
        file[bit / 8] ^= 1 << (bit % 8);
        match open(&file) {
            Ok(found) => assert_eq!(found.messages, expected, "bit {bit}"),
            Err(problem) => assert!(problem.reason.contains("cannot decompress"), "{problem}"),
        }
    }
}
