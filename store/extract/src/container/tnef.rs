//! Outlook's `winmail.dat` (MS-OXTNEF): a list of attributes, some of which are lists of properties.
//!
//! Checksums are ignored, as they would only hide text.

use super::{
    MEMBERS_MAX, Member,
    property::{self, ATTACHMENT_DATA, BINARY, BODY, FILE_NAME, OBJECT, STRING, STRING_8, SUBJECT},
    read_members,
};
use crate::{
    legacy::u32_at,
    output::{ReadResult, TextOutput},
};

pub(crate) const SIGNATURE: &[u8] = b"\x78\x9f\x3e\x22";

/// Flag in the type of a property with several values.
const MULTIPLE: u16 = 0x1000;
const GUID_BYTES: usize = 16;

pub(crate) fn read(document: &[u8], output: &mut TextOutput<'_>) -> ReadResult {
    let (mut members, mut code_page) = (Vec::new(), None);
    // The signature is followed by a key of two bytes.
    let mut rest = document.get(SIGNATURE.len() + 2..).unwrap_or_default();
    // An attribute has a level, an ID, a length, data and a checksum.
    while let (Ok(id), Ok(length)) = (u32_at(rest, 1), u32_at(rest, 5)) {
        let (data, after) = rest[9..].split_at((length as usize).min(rest.len() - 9));
        rest = after.get(2..).unwrap_or_default();
        match id as u16 {
            0x8004 => add(&mut members, SUBJECT, STRING_8, data),
            0x800c => add(&mut members, BODY, STRING_8, data),
            0x800f => add(&mut members, ATTACHMENT_DATA, BINARY, data),
            0x8010 => add(&mut members, FILE_NAME, STRING_8, data),
            // Properties of the message, and of an attachment.
            0x9003 | 0x9005 => _ = add_properties(&mut members, data),
            0x9007 => code_page = u32_at(data, 0).ok(),
            _ => {}
        }
    }
    read_members(members, code_page, output);
    Ok(())
}

fn add<'d>(members: &mut Vec<Member<'d>>, id: u16, value_type: u16, value: &'d [u8]) {
    // An object, such as an attached message, starts with the ID of its interface.
    let value = value.get(if value_type == OBJECT { GUID_BYTES } else { 0 }..).unwrap_or_default();
    if members.len() < MEMBERS_MAX {
        members.extend(property::member(id, value_type, value.len() as u64, value));
    }
}

/// Adds the properties of a list (§2.1.3.4). Returns `None` where the list is damaged.
fn add_properties<'d>(members: &mut Vec<Member<'d>>, mut list: &'d [u8]) -> Option<()> {
    let list = &mut list;
    for _ in 0..take_number(list)? {
        let tag = take_number(list)?;
        let (id, value_type) = ((tag >> 16) as u16, tag as u16);
        // A named property has a GUID, and then a number or a name.
        if id >= 0x8000 {
            take_padded(list, GUID_BYTES)?;
            let (is_name, length) = (take_number(list)? != 0, take_number(list)?);
            take_padded(list, if is_name { length } else { 0 })?;
        }
        let fixed_length = match value_type & !MULTIPLE {
            OBJECT | STRING_8 | STRING | BINARY => None,
            0x05..=0x07 | 0x14 | 0x40 => Some(8),
            0x48 => Some(GUID_BYTES),
            _ => Some(4),
        };
        let has_count = fixed_length.is_none() || value_type & MULTIPLE != 0;
        for _ in 0..if has_count { take_number(list)? } else { 1 } {
            let length = fixed_length.or_else(|| take_number(list))?;
            add(members, id, value_type, take_padded(list, length)?);
        }
    }
    Some(())
}

fn take_number(list: &mut &[u8]) -> Option<usize> {
    u32_at(list.split_off(..4)?, 0).ok().map(|number| number as usize)
}

/// Takes `length` bytes, and skips the padding to a multiple of four.
fn take_padded<'d>(list: &mut &'d [u8], length: usize) -> Option<&'d [u8]> {
    let value = list.get(..length)?;
    *list = list.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some(value)
}
