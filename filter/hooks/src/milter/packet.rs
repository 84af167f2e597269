//! Packets of the milter protocol: length (4 octets), command letter, data.

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

/// Largest packet that the protocol can negotiate (`SMFIP_MDS_1M`).
pub(super) const PACKET_BYTES_MAX: usize = 1 << 20;

/// Protocol error of a milter.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MilterProtocolError {
    /// Empty packet, or one longer than [`PACKET_BYTES_MAX`].
    #[error("the milter sent a packet of {0} octets")]
    Length(usize),
    /// Unknown reply, or one that is not allowed here.
    #[error("unexpected milter reply {0:?}")]
    Unexpected(char),
    /// Malformed reply.
    #[error("malformed milter reply {0:?}")]
    Malformed(char),
    /// Unsupported protocol version.
    #[error("unsupported milter protocol version {0}")]
    Version(u32),
    /// Request for actions that were not offered.
    #[error("the milter requested unknown actions ({0:#x})")]
    Actions(u32),
    /// The milter exceeded the limit on changes.
    #[error("the milter requested too many changes")]
    TooMuch,
}

/// Appends a packet to `out`.
pub(super) fn write(out: &mut Vec<u8>, letter: u8, data: &[&[u8]]) {
    let length = 1 + data.iter().map(|part| part.len()).sum::<usize>();
    let length = u32::try_from(length).expect("packets are bounded far below 4 GiB");
    out.extend_from_slice(&length.to_be_bytes());
    out.push(letter);
    data.iter().for_each(|part| out.extend_from_slice(part));
}

/// Splits off the next packet, if it is complete.
pub(super) fn read(input: &mut BytesMut) -> Result<Option<(u8, Bytes)>, MilterProtocolError> {
    let Some(length) = input.first_chunk::<4>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if !(1..=PACKET_BYTES_MAX).contains(&length) {
        return Err(MilterProtocolError::Length(length));
    }
    if input.len() < 4 + length {
        return Ok(None);
    }
    input.advance(4);
    let mut packet = input.split_to(length).freeze();
    let letter = packet.get_u8();
    Ok(Some((letter, packet)))
}

/// Splits off a string that ends with NUL.
pub(super) fn string(data: &mut Bytes) -> Option<Bytes> {
    let end = data.iter().position(|b| *b == 0)?;
    let string = data.split_to(end);
    data.advance(1);
    Some(string)
}

/// Splits off a 32-bit number.
pub(super) fn number(data: &mut Bytes) -> Option<u32> {
    (data.len() >= 4).then(|| data.get_u32())
}
