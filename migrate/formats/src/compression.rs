//! Decompression. Dovecot does not mark compressed files by name, so the format is detected by its
//! magic number.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read, Seek},
};

use bzip2::bufread::BzDecoder;
use flate2::bufread::GzDecoder;
use zstd_safe::{DCtx, InBuffer, OutBuffer};

/// Length of the longest magic number, rounded up.
const MAGIC_BYTES_MAX: u64 = 16;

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
            // pzstd writes a skippable frame (RFC 8878 §3.1.2) before each frame.
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Container::Zstd,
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

/// Reads a compressed file to its end, and rewinds it. A checksum follows the data that it covers,
/// so a streaming reader would return corrupt data before it fails.
pub(crate) fn verify(mut file: &File) -> io::Result<()> {
    let mut start = Vec::new();
    file.take(MAGIC_BYTES_MAX).read_to_end(&mut start)?;
    if has_magic_number(&start) {
        let mut content = decompress(Cursor::new(start).chain(file.try_clone()?))?;
        io::copy(&mut content, &mut io::sink()).map_err(|error| {
            io::Error::other(format!(
                "cannot decompress the file: {error}; restore it from a backup, or salvage it \
                 with `zcat < FILE > NEW` (or bzcat, xzcat, zstdcat), and check and import NEW"
            ))
        })?;
    }
    file.rewind()
}

/// Returns a reader of the decompressed stream, which the caller must bound.
pub(crate) fn decompress(mut input: impl Read + 'static) -> io::Result<Box<dyn Read>> {
    let mut start = Vec::new();
    (&mut input).take(MAGIC_BYTES_MAX).read_to_end(&mut start)?;
    let container = Container::detect(&start);
    let input = BufReader::new(Cursor::new(start).chain(input));
    Ok(match container {
        None => Box::new(input),
        Some(Container::Gzip) => {
            Box::new(MemberReader::new(input, GzDecoder::new, GzDecoder::into_inner))
        }
        Some(Container::Bzip2) => {
            Box::new(MemberReader::new(input, BzDecoder::new, BzDecoder::into_inner))
        }
        Some(Container::Xz) => Box::new(lzma_rust2::XzReader::new(FullReads(input), true)),
        Some(Container::Zstd) => {
            Box::new(ZstdReader { input, context: DCtx::create(), is_in_frame: false })
        }
        Some(Container::DovecotLz4) => Box::new(Lz4Reader::new(input)?),
        Some(Container::Encrypted) => {
            return Err(io::Error::other(
                "the file is encrypted by Dovecot's mail_crypt plugin; copy this account over IMAP with `mailrook migrate`",
            ));
        }
    })
}

/// Reader of all members of a gzip (RFC 1952 §2.2) or bzip2 file. Like gzip(1), and unlike the
/// libraries, it skips the zeros that pad a file to a block size.
struct MemberReader<R, D> {
    member: Option<D>,
    open: fn(R) -> D,
    close: fn(D) -> R,
}

impl<R, D> MemberReader<R, D> {
    fn new(input: R, open: fn(R) -> D, close: fn(D) -> R) -> MemberReader<R, D> {
        let member = Some(open(input));
        MemberReader { member, open, close }
    }
}

impl<R: BufRead, D: Read> Read for MemberReader<R, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(mut member) = self.member.take() {
            let read = member.read(buffer);
            if !matches!(read, Ok(0)) || buffer.is_empty() {
                self.member = Some(member);
                return read;
            }
            let mut input = (self.close)(member);
            while input.fill_buf()?.starts_with(&[0]) {
                input.consume(1);
            }
            if !input.fill_buf()?.is_empty() {
                self.member = Some((self.open)(input));
            }
        }
        Ok(0)
    }
}

/// Reader without short reads, which lzma-rust2 mistakes for truncated block padding.
struct FullReads<R>(R);

impl<R: Read> Read for FullReads<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.0.read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(len) => filled += len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

/// Reader of all frames of a zstd stream (RFC 8878 §3.1).
struct ZstdReader<R> {
    input: R,
    context: DCtx<'static>,
    is_in_frame: bool,
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() && (self.is_in_frame || !self.input.fill_buf()?.is_empty()) {
            let mut input = InBuffer::around(self.input.fill_buf()?);
            let mut output = OutBuffer::around(&mut *buffer);
            let wanted = self.context.decompress_stream(&mut output, &mut input);
            let wanted =
                wanted.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
            let (consumed, len) = (input.pos(), output.pos());
            self.input.consume(consumed);
            self.is_in_frame = wanted > 0;
            if len > 0 {
                return Ok(len);
            }
            if consumed == 0 && self.is_in_frame {
                return Err(io::ErrorKind::UnexpectedEof.into());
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
            let len =
                lz4_flex::block::decompress_into(&block, &mut chunk).map_err(io::Error::other)?;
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
        len => Err(io::Error::other(format!("oversized LZ4 chunk of {len} bytes"))),
    }
}
