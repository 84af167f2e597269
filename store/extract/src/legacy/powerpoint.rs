//! PowerPoint's records (MS-PPT §2.3.1).

use std::io::{self, Read};

use super::{decode, read_bytes, u16_at, u32_at};
use crate::output::{ReadResult, TextOutput};

const NOTES: u16 = 1008;
const NOTES_ATOM: u16 = 1009;
const MAIN_MASTER: u16 = 1016;
const TEXT_CHARS: u16 = 4000;
const TEXT_BYTES: u16 = 4008;
const CONTAINER_VERSION: u8 = 0xf;

/// Reads all text but that of masters, which hold prompts that a reader never sees.
pub(super) fn read(stream: &mut dyn Read, output: &mut TextOutput<'_>) -> ReadResult {
    let (mut header, mut notes_length) = ([0; 8], 0);
    while stream.read_exact(&mut header).is_ok() {
        let (kind, length) = (u16_at(&header, 2)?, u32_at(&header, 4)?);
        match kind {
            TEXT_CHARS | TEXT_BYTES => {
                let text = decode(&read_bytes(stream, length)?, kind == TEXT_CHARS);
                text.split('\r').try_for_each(|line| output.line(line))?;
            }
            MAIN_MASTER => skip(stream, length)?,
            NOTES => notes_length = length,
            NOTES_ATOM => {
                // The notes master refers to no slide.
                if u32_at(&read_bytes(stream, length)?, 0)?.cast_signed() <= 0 {
                    skip(stream, notes_length.saturating_sub(length).saturating_sub(8))?;
                }
            }
            // Its children follow.
            _ if header[0] & 0xf == CONTAINER_VERSION => {}
            _ => skip(stream, length)?,
        }
    }
    Ok(())
}

fn skip(stream: &mut dyn Read, length: u32) -> io::Result<()> {
    io::copy(&mut stream.take(length.into()), &mut io::sink()).map(drop)
}
