//! Properties of an Outlook message (MS-OXPROPS), as both `winmail.dat` and `.msg` have them.

use std::io::Read;

use mailrook_mime::{decode_charset, decode_or_guess_charset};

use super::{Member, MemberKind};
use crate::{
    DOCUMENT_BYTES_MAX,
    legacy::u32_at,
    output::{ReadError, ReadResult, TextOutput},
    rtf,
};

// Types of values (MS-OXCDATA §2.11.1).
pub(super) const OBJECT: u16 = 0x000d;
pub(super) const STRING_8: u16 = 0x001e;
pub(super) const STRING: u16 = 0x001f;
pub(super) const BINARY: u16 = 0x0102;

pub(super) const SUBJECT: u16 = 0x0037;
pub(super) const BODY: u16 = 0x1000;
const BODY_RTF: u16 = 0x1009;
const BODY_HTML: u16 = 0x1013;
pub(super) const ATTACHMENT_DATA: u16 = 0x3701;
pub(super) const FILE_NAME: u16 = 0x3704;
const LONG_FILE_NAME: u16 = 0x3707;

/// The sender's name and address, and the name and address of a recipient or attachment.
const PARTICIPANTS: [u16; 6] = [0x0042, 0x0c1a, 0x0c1f, 0x5d01, 0x3001, 0x39fe];

/// Length of the header of compressed RTF (MS-OXRTFCP §2.1.3.1.1).
const RTF_HEADER_BYTES: usize = 16;

/// Returns a property as a member; `None` if it is not searched.
pub(super) fn member<'d>(
    id: u16,
    value_type: u16,
    size: u64,
    value: impl Read + 'd,
) -> Option<Member<'d>> {
    // A byte order mark tells the reader of text files that this is UTF-16.
    let start: &[u8] = if (id, value_type) == (BODY_HTML, STRING) { b"\xff\xfe" } else { b"" };
    let (kind, size) = (kind(id, value_type)?, size.saturating_add(start.len() as u64));
    Some(Member { kind, size, content: Box::new(start.chain(value)) })
}

fn kind(id: u16, value_type: u16) -> Option<MemberKind> {
    let is_text =
        [SUBJECT, BODY, FILE_NAME, LONG_FILE_NAME].contains(&id) || PARTICIPANTS.contains(&id);
    match (id, value_type) {
        (ATTACHMENT_DATA, BINARY | OBJECT) => {
            Some(MemberKind::File { name: String::new(), is_deflated: false })
        }
        (BODY_RTF, BINARY) => Some(MemberKind::CompressedRtf),
        (BODY_HTML, BINARY | STRING_8 | STRING) => Some(MemberKind::Html),
        (_, STRING_8 | STRING) if is_text => {
            Some(MemberKind::Text { is_wide: value_type == STRING })
        }
        _ => None,
    }
}

pub(super) fn read_text(
    bytes: &[u8],
    is_wide: bool,
    code_page: Option<u32>,
    output: &mut TextOutput<'_>,
) -> ReadResult {
    let code_page = if is_wide { Some(1200) } else { code_page };
    let text = code_page.and_then(|number| decode_charset(&format!("cp{number}"), bytes));
    let text = text.unwrap_or_else(|| decode_or_guess_charset("", bytes));
    text.lines().try_for_each(|line| output.line(line))
}

/// Reads a body in compressed RTF. The library trusts the header's sizes, so they are checked here.
pub(super) fn read_rtf(bytes: &[u8], output: &mut TextOutput<'_>) -> ReadResult {
    let (stored_size, raw_size) = (u32_at(bytes, 0)? as usize, u32_at(bytes, 4)? as usize);
    let (header, content) = bytes.split_at_checked(RTF_HEADER_BYTES).ok_or(ReadError::Damaged)?;
    if header[8..].starts_with(b"MELA") {
        return rtf::read(content, output);
    }
    let stored = bytes.get(..stored_size + 4);
    let stored = stored.filter(|of| of.len() >= RTF_HEADER_BYTES && raw_size <= DOCUMENT_BYTES_MAX);
    let text = stored.and_then(|stored| compressed_rtf::decompress_rtf(stored).ok());
    // The library returns each byte as the character with that number.
    let raw = Vec::from_iter(text.ok_or(ReadError::Damaged)?.chars().map(|c| c as u8));
    rtf::read(&raw, output)
}
