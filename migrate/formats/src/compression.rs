//! Decompression. Dovecot does not mark compressed files by name, so the format is detected by its
//! magic number.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

/// Magic number of Dovecot's own LZ4 container.
const DOVECOT_LZ4: &[u8] = b"Dovecot-LZ4\x0d\x2a\x9b\xc5";

/// Maximum size of an LZ4 chunk. Dovecot writes 64 KiB.
const LZ4_CHUNK_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy)]
enum Container {
    Gzip,
    Bzip2,
    Xz,
    Zstd,
    DovecotLz4,
    Encrypted,
}

impl Container {
    fn detect(start: &[u8]) -> Option<Container> {
        Some(match start {
            [0x1f, 0x8b, ..] => Container::Gzip,
            // The level is followed by the magic number of a block, or of the stream's end.
            [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, ..] => Container::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Container::Xz,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Container::Zstd,
            _ if start.starts_with(DOVECOT_LZ4) => Container::DovecotLz4,
            _ if start.starts_with(b"CRYPTED\x03\x07") => Container::Encrypted,
            _ => return None,
        })
    }
}

/// True if the bytes start with the magic number of a compressed or encrypted file.
pub(crate) fn has_magic_number(start: &[u8]) -> bool {
    Container::detect(start).is_some()
}

/// Returns the contents of a file, decompressed if it is compressed.
///
/// # Errors
/// Fails if the file is encrypted or corrupt, or decompresses to more than `bytes_max`.
pub fn read_decompressed(file: Vec<u8>, bytes_max: usize) -> io::Result<Vec<u8>> {
    if !has_magic_number(&file) {
        return Ok(file);
    }
    let mut content = Vec::new();
    let mut limited = decompress(Cursor::new(file))?.take(bytes_max as u64 + 1);
    let read = limited.read_to_end(&mut content);
    read.map_err(|error| io::Error::other(format!("cannot decompress the file: {error}")))?;
    match content.len() <= bytes_max {
        true => Ok(content),
        false => Err(io::Error::other(format!(
            "the file decompresses to more than {bytes_max} bytes; if it is genuine, decompress it first"
        ))),
    }
}

/// Returns a reader of the decompressed stream, which the caller must bound.
pub(crate) fn decompress(mut input: impl Read + 'static) -> io::Result<Box<dyn Read>> {
    let mut start = Vec::new();
    (&mut input).take(16).read_to_end(&mut start)?;
    let container = Container::detect(&start);
    let input = BufReader::new(Cursor::new(start).chain(input));
    Ok(match container {
        None => Box::new(input),
        Some(Container::Gzip) => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
        Some(Container::Bzip2) => Box::new(bzip2::bufread::MultiBzDecoder::new(input)),
        Some(Container::Xz) => Box::new(lzma_rust2::XzReader::new(input, true)),
        Some(Container::Zstd) => Box::new(ZstdReader::new(input)?),
        Some(Container::DovecotLz4) => Box::new(Lz4Reader::new(input)?),
        Some(Container::Encrypted) => {
            return Err(io::Error::other(
                "the file is encrypted by Dovecot's mail_crypt plugin; copy this account over IMAP with `mailrook migrate`",
            ));
        }
    })
}

/// Reader of all frames of a zstd stream (RFC 8878 §3.1). The library reads one frame, and does not
/// verify its checksum.
struct ZstdReader<R: Read>(Option<StreamingDecoder<R, FrameDecoder>>);

impl<R: BufRead> ZstdReader<R> {
    fn new(input: R) -> io::Result<ZstdReader<R>> {
        let frame = StreamingDecoder::new(input).map_err(io::Error::other)?;
        Ok(ZstdReader(Some(frame)))
    }
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(mut frame) = self.0.take() {
            let len = frame.read(buffer)?;
            if len > 0 || buffer.is_empty() {
                self.0 = Some(frame);
                return Ok(len);
            }
            let (mut input, decoder) = frame.into_parts();
            let stated = decoder.get_checksum_from_data();
            if stated.is_some() && stated != decoder.get_calculated_checksum() {
                return Err(io::Error::other("wrong zstd checksum"));
            }
            if !input.fill_buf()?.is_empty() {
                *self = ZstdReader::new(input)?;
            }
        }
        Ok(0)
    }
}

/// Reader of Dovecot's LZ4 container: the magic number, the maximum size of a chunk, then LZ4
/// blocks, each after its length. Numbers are 32 bits, big-endian.
struct Lz4Reader<R> {
    input: R,
    chunk_bytes_max: usize,
    chunk: Cursor<Vec<u8>>,
}

impl<R: BufRead> Lz4Reader<R> {
    fn new(mut input: R) -> io::Result<Lz4Reader<R>> {
        input.read_exact(&mut [0; DOVECOT_LZ4.len()])?;
        Ok(Lz4Reader {
            chunk_bytes_max: read_chunk_len(&mut input)?,
            input,
            chunk: Cursor::default(),
        })
    }
}

impl<R: BufRead> Read for Lz4Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.fill_buf()?.is_empty() && !self.input.fill_buf()?.is_empty() {
            let mut block = vec![0; read_chunk_len(&mut self.input)?];
            self.input.read_exact(&mut block)?;
            let mut chunk = vec![0; self.chunk_bytes_max];
            let len = lz4_flex::decompress_into(&block, &mut chunk).map_err(io::Error::other)?;
            chunk.truncate(len);
            self.chunk = Cursor::new(chunk);
        }
        self.chunk.read(buffer)
    }
}

fn read_chunk_len(input: &mut impl Read) -> io::Result<usize> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    match u32::from_be_bytes(bytes) as usize {
        len @ ..=LZ4_CHUNK_BYTES_MAX => Ok(len),
        len => Err(io::Error::other(format!(
            "oversized LZ4 chunk of {len} bytes"
        ))),
    }
}
