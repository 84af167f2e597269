//! Outlook's `.msg` (MS-OXMSG): a compound file with one stream for each long property.

use super::{MEMBERS_MAX, property, read_members};
use crate::{
    legacy::{CompoundFile, read_bytes, u32_at},
    output::{ReadResult, TextOutput},
};

/// Stream with the short properties, which every message has (§2.4).
pub(crate) const PROPERTY_STREAM: &str = "__properties_version1.0";

/// Tag of `PidTagMessageCodepage`.
const CODE_PAGE_TAG: [u8; 4] = 0x3ffd_0003_u32.to_le_bytes();

/// Path components of an attachment's stream, including the root. An attached message adds two.
const ATTACHMENT_DEPTH: usize = 3;

pub(crate) fn read(file: &mut CompoundFile<'_>, output: &mut TextOutput<'_>) -> ReadResult {
    let entries = Vec::from_iter(file.walk().take(MEMBERS_MAX));
    let members = Vec::from_iter(entries.iter().filter_map(|entry| {
        let tag = u32::from_str_radix(entry.name().strip_prefix("__substg1.0_")?, 16).ok()?;
        let (id, path) = ((tag >> 16) as u16, entry.path());
        let depth_max = ATTACHMENT_DEPTH + if id == property::ATTACHMENT_DATA { 0 } else { 2 };
        // The index of named properties (§2.2.3) has streams with the same names.
        if path.components().count() > depth_max || path.starts_with("/__nameid_version1.0") {
            return None;
        }
        property::member(id, tag as u16, entry.len(), file.open_stream(path).ok()?)
    }));
    read_members(members, code_page(file), output);
    Ok(())
}

fn code_page(file: &mut CompoundFile<'_>) -> Option<u32> {
    let stream = read_bytes(&mut file.open_stream(PROPERTY_STREAM).ok()?, 1 << 20).ok()?;
    // A header of 32 bytes is followed by entries of 16: tag, flags and value.
    let entry = stream.chunks(16).skip(2).find(|entry| entry.starts_with(&CODE_PAGE_TAG))?;
    u32_at(entry, 8).ok()
}
