//! The binary formats of Office 97 to 2003, which are streams in a compound file (MS-CFB).

mod excel;
mod powerpoint;
mod word;

use std::io::{self, Cursor, Read};

use encoding_rs::{UTF_16LE, WINDOWS_1252};

use crate::{
    container::msg,
    output::{ReadError, ReadResult, TextOutput},
};

pub(crate) type CompoundFile<'d> = cfb::CompoundFile<Cursor<&'d [u8]>>;

pub(crate) fn read(document: &[u8], output: &mut TextOutput<'_>) -> ReadResult {
    let mut file = CompoundFile::open(Cursor::new(document))?;
    if file.exists("EncryptedPackage") || file.exists("EncryptedSummary") {
        Err(ReadError::Encrypted)
    } else if file.exists("WordDocument") {
        word::read(&mut file, output)
    } else if let Ok(mut stream) = file.open_stream("Workbook") {
        excel::read(&mut stream, output)
    } else if let Ok(mut stream) = file.open_stream("PowerPoint Document") {
        powerpoint::read(&mut stream, output)
    } else if file.exists(msg::PROPERTY_STREAM) {
        msg::read(&mut file, output)
    } else {
        Err(ReadError::Unsupported)
    }
}

/// Readers only read from memory, so an I/O error means a wrong length or offset.
impl From<io::Error> for ReadError {
    fn from(_: io::Error) -> ReadError {
        ReadError::Damaged
    }
}

/// Reads up to `length` bytes, without trusting the length for an allocation.
pub(crate) fn read_bytes(stream: &mut dyn Read, length: u32) -> ReadResult<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(length.into()).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn array_at<const N: usize>(bytes: &[u8], offset: usize) -> ReadResult<[u8; N]> {
    let array = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    array.copied().ok_or(ReadError::Damaged)
}

fn u16_at(bytes: &[u8], offset: usize) -> ReadResult<u16> {
    array_at(bytes, offset).map(u16::from_le_bytes)
}

pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> ReadResult<u32> {
    array_at(bytes, offset).map(u32::from_le_bytes)
}

fn decode(bytes: &[u8], is_wide: bool) -> String {
    let encoding = if is_wide { UTF_16LE } else { WINDOWS_1252 };
    encoding.decode_without_bom_handling(bytes).0.into_owned()
}
