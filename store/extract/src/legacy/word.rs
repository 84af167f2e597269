//! Word's piece table (MS-DOC §2.4.1), which covers the body, notes, headers and text boxes.

use std::{
    io::{Seek, SeekFrom},
    mem,
};

use super::{CompoundFile, decode, read_bytes, u16_at, u32_at};
use crate::output::{ReadError, ReadResult, TextOutput};

// Offsets in the file information block.
const VERSION: usize = 2;
const FLAGS: usize = 10;
const CLX_OFFSET: usize = 0x1a2;
const CLX_LENGTH: usize = 0x1a6;

const WORD_97: u16 = 0xc0;
const IS_ENCRYPTED: u16 = 1 << 8;
const USES_TABLE_1: u16 = 1 << 9;
const IS_COMPRESSED: u32 = 1 << 30;

pub(super) fn read(file: &mut CompoundFile<'_>, output: &mut TextOutput<'_>) -> ReadResult {
    let mut stream = file.open_stream("WordDocument")?;
    let table = piece_table(file, &read_bytes(&mut stream, 512)?)?;
    // The character positions of all boundaries, then a descriptor of 8 bytes for each piece.
    let count = table.len() / 12;
    let mut text = Paragraph::default();
    for piece in 0..count {
        let length = u32_at(&table, 4 * piece + 4)?.saturating_sub(u32_at(&table, 4 * piece)?);
        let location = u32_at(&table, 4 * (count + 1) + 8 * piece + 2)?;
        let is_wide = location & IS_COMPRESSED == 0;
        let (offset, length) = match is_wide {
            true => (location, length.saturating_mul(2)),
            false => ((location & !IS_COMPRESSED) / 2, length),
        };
        stream.seek(SeekFrom::Start(offset.into()))?;
        for character in decode(&read_bytes(&mut stream, length)?, is_wide).chars() {
            text.push(character, output)?;
        }
    }
    output.line(&text.line)
}

fn piece_table(file: &mut CompoundFile<'_>, header: &[u8]) -> ReadResult<Vec<u8>> {
    let flags = u16_at(header, FLAGS)?;
    if flags & IS_ENCRYPTED != 0 {
        return Err(ReadError::Encrypted);
    }
    if u16_at(header, VERSION)? < WORD_97 {
        return Err(ReadError::Unsupported);
    }
    let mut table = file.open_stream(format!("{}Table", u8::from(flags & USES_TABLE_1 != 0)))?;
    table.seek(SeekFrom::Start(u32_at(header, CLX_OFFSET)?.into()))?;
    let clx = read_bytes(&mut table, u32_at(header, CLX_LENGTH)?)?;
    // Blocks of formatting come first.
    let mut start = 0;
    while clx.get(start) == Some(&1) {
        start += 3 + usize::from(u16_at(&clx, start + 1)?);
    }
    let mut pieces = clx.get(start + 5..).ok_or(ReadError::Damaged)?;
    read_bytes(&mut pieces, u32_at(&clx, start + 1)?)
}

#[derive(Default)]
struct Paragraph {
    line: String,
    /// For each open field, the start of its instruction in the line, until its result begins.
    fields: Vec<Option<usize>>,
}

impl Paragraph {
    fn push(&mut self, character: char, output: &mut TextOutput<'_>) -> ReadResult {
        match character {
            '\r' | '\x07' => {
                self.fields.clear();
                output.line(&mem::take(&mut self.line))?;
            }
            // The start, separator and end of a field.
            '\x13' => self.fields.push(Some(self.line.len())),
            '\x14' | '\x15' => {
                if let Some(start) = self.fields.last_mut().and_then(Option::take) {
                    self.line.truncate(start);
                }
                self.fields.pop_if(|_| character == '\x15');
            }
            '\x1e' => self.line.push('-'),
            // Anchors of notes, comments and shapes, and the soft hyphen.
            '\x02' | '\x05' | '\x08' | '\x1f' => {}
            _ => self.line.push(character),
        }
        Ok(())
    }
}
