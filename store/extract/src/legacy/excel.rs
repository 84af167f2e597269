//! Excel's BIFF8 records (MS-XLS §2.4).

use std::io::Read;

use super::{array_at, decode, read_bytes, u16_at, u32_at};
use crate::{
    output::{ReadError, ReadResult, TextOutput},
    xml::without_header_codes,
};

const FORMULA: u16 = 0x06;
const HEADER: u16 = 0x14;
const FOOTER: u16 = 0x15;
const FILE_PASS: u16 = 0x2f;
const CONTINUE: u16 = 0x3c;
const BOUND_SHEET: u16 = 0x85;
const MUL_RK: u16 = 0xbd;
const DRAWING_GROUP: u16 = 0xeb;
const SHARED_STRINGS: u16 = 0xfc;
const TEXT_OBJECT: u16 = 0x1b6;
const NUMBER: u16 = 0x203;
const LABEL: u16 = 0x204;
const STRING: u16 = 0x207;
const RK: u16 = 0x27e;

// Flags of a string.
const IS_WIDE: u8 = 1;
const HAS_PHONETICS: u8 = 4;
const HAS_RUNS: u8 = 8;

/// A record with its continuations.
#[derive(Default)]
struct Record {
    kind: u16,
    data: Vec<u8>,
    /// Offsets at which the continuations start.
    boundaries: Vec<usize>,
}

pub(super) fn read(stream: &mut dyn Read, output: &mut TextOutput<'_>) -> ReadResult {
    let (mut header, mut record) = ([0; 4], Record::default());
    while stream.read_exact(&mut header).is_ok() {
        let kind = u16_at(&header, 0)?;
        let data = read_bytes(stream, u16_at(&header, 2)?.into())?;
        if kind != CONTINUE {
            match record.write(output) {
                Err(ReadError::Damaged) => {}
                other => other?,
            }
            record = Record { kind, data, boundaries: Vec::new() };
        } else if record.kind != DRAWING_GROUP {
            record.boundaries.push(record.data.len());
            record.data.extend(data);
        }
    }
    record.write(output)
}

impl Record {
    fn write(&self, output: &mut TextOutput<'_>) -> ReadResult {
        let data = &self.data[..];
        // A cell's value follows 6 bytes with its row, column and format.
        let text = match self.kind {
            FILE_PASS => return Err(ReadError::Encrypted),
            SHARED_STRINGS => {
                let mut offset = 8;
                while offset < data.len() {
                    let length = u16_at(data, offset)?;
                    offset += 2;
                    output.line(&self.string(&mut offset, length)?)?;
                }
                return Ok(());
            }
            LABEL => self.string(&mut 8, u16_at(data, 6)?)?,
            STRING => self.string(&mut 2, u16_at(data, 0)?)?,
            HEADER | FOOTER => without_header_codes(&self.string(&mut 2, u16_at(data, 0)?)?),
            BOUND_SHEET => self.string(&mut 7, u16_at(data, 6)? & 0xff)?,
            TEXT_OBJECT => {
                let mut offset = *self.boundaries.first().ok_or(ReadError::Damaged)?;
                self.string(&mut offset, u16_at(data, 10)?)?
            }
            // A formula's other results are encoded as NaN.
            NUMBER | FORMULA if u16_at(data, 12)? != 0xffff => {
                f64::from_le_bytes(array_at(data, 6)?).to_string()
            }
            RK | MUL_RK => {
                let values = (1..).map_while(|cell| u32_at(data, 6 * cell).ok());
                values.map(|rk| rk_number(rk).to_string() + " ").collect()
            }
            _ => return Ok(()),
        };
        output.line(&text)
    }

    /// Reads the string whose flags are at `offset`, and advances past it (§2.5.293).
    fn string(&self, offset: &mut usize, length: u16) -> ReadResult<String> {
        let [mut flags] = array_at(&self.data, *offset)?;
        *offset += 1;
        let mut trailer = 0;
        if flags & HAS_RUNS != 0 {
            trailer += 4 * usize::from(u16_at(&self.data, *offset)?);
            *offset += 2;
        }
        if flags & HAS_PHONETICS != 0 {
            trailer += u32_at(&self.data, *offset)? as usize;
            *offset += 4;
        }
        let (mut text, mut left) = (String::new(), usize::from(length));
        loop {
            let next = self.boundaries.partition_point(|&start| start < *offset);
            let end = self.boundaries.get(next).map_or(self.data.len(), |&end| end);
            let width = 1 + usize::from(flags & IS_WIDE);
            let bytes = &self.data[*offset..end.min(*offset + left * width)];
            text += &decode(bytes, width == 2);
            left -= bytes.len() / width;
            if left == 0 {
                *offset += bytes.len() + trailer;
                return Ok(text);
            }
            // Each continuation chooses the width anew.
            [flags] = array_at(&self.data, end)?;
            *offset = end + 1;
        }
    }
}

/// Decodes a compressed number (§2.5.217).
fn rk_number(rk: u32) -> f64 {
    let number = match rk & 2 {
        0 => f64::from_bits(u64::from(rk & !3) << 32),
        _ => f64::from(rk.cast_signed() >> 2),
    };
    if rk & 1 == 0 { number } else { number / 100.0 }
}
