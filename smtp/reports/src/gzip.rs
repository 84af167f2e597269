//! Gzip compression of stored counts and reports.

use std::io::Write;

use flate2::{Compression, write::GzEncoder};

/// Appends `octets` to `out`, compressed.
pub(crate) fn compress(out: Vec<u8>, octets: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(out, Compression::default());
    let compressed = encoder.write_all(octets).and_then(|()| encoder.finish());
    compressed.expect("writing to a Vec cannot fail")
}
