//! Immutable temporary file of sorted entries, in which a lookup needs no index in memory.
//!
//! Object ids are keyed hashes, and therefore uniformly distributed. An entry is stored in its *home
//! page*, whose number is proportional to the id, or in the next page that is not full. The file is
//! thus written sequentially, and most lookups read one page.
//!
//! A page consists of a CRC-32, one byte with the number of entries, and the entries. Without the
//! checksum, a flipped bit could make a snapshot list the wrong pack, and a prune remove the right one.

use std::{
    fs::File,
    io::{self, BufWriter, ErrorKind, Write},
    os::unix::fs::FileExt,
};

use crate::scratch::ScratchSpace;

/// An object id, followed by its value.
pub(crate) type Entry = [u8; 28];
/// Length of the id in an [`Entry`].
pub(crate) const ID_BYTES: usize = 16;

/// Size of a page. It is small, because each lookup copies and checksums one.
const PAGE_BYTES: usize = 1024;
const CHECKSUM_BYTES: usize = 4;
const HEADER_BYTES: usize = CHECKSUM_BYTES + 1;
const PAGE_ENTRIES_MAX: usize = (PAGE_BYTES - HEADER_BYTES) / size_of::<Entry>();
/// Mean number of entries in a page. About one page in ten is then full.
const PAGE_ENTRIES_MEAN: u64 = 28;
const WRITE_BUFFER_BYTES: usize = 64 * 1024;

/// File of sorted entries. Dropping it frees its disk space.
pub(crate) struct SortedFile {
    file: File,
    pages: u64,
    /// Number of entries.
    pub(crate) len: u64,
}

impl SortedFile {
    /// Writes the `len` entries that `next` returns in ascending order.
    pub(crate) fn write(
        scratch: &ScratchSpace,
        len: u64,
        mut next: impl FnMut() -> io::Result<Option<Entry>>,
    ) -> io::Result<SortedFile> {
        let file = scratch.create(len.div_ceil(PAGE_ENTRIES_MEAN) * PAGE_BYTES as u64)?;
        let mut output = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
        let mut page = Vec::with_capacity(PAGE_ENTRIES_MAX);
        let mut number = 0;
        while let Some(entry) = next()? {
            let home = home_page(&entry, len);
            while number < home || page.len() == PAGE_ENTRIES_MAX {
                output.write_all(&encode_page(number, &page))?;
                page.clear();
                number += 1;
            }
            page.push(entry);
        }
        output.write_all(&encode_page(number, &page))?;
        Ok(SortedFile { file: output.into_inner()?, pages: number + 1, len })
    }

    /// Appends the entries of `id` to `found`.
    pub(crate) fn find(&self, id: &[u8; ID_BYTES], found: &mut Vec<Entry>) -> io::Result<()> {
        let mut buffer = [0; PAGE_BYTES];
        for number in home_page(id, self.len)..self.pages {
            let page = self.read_page(number, &mut buffer)?;
            find_sorted(page, id, found);
            let last_slot = page.get(PAGE_ENTRIES_MAX - 1);
            if last_slot.is_none_or(|last| last[..ID_BYTES] > id[..]) {
                break;
            }
        }
        Ok(())
    }

    /// Returns a cursor at the first entry.
    pub(crate) fn cursor(&self) -> EntryCursor<'_> {
        EntryCursor { file: self, next_page: 0, unread: Vec::new() }
    }

    fn read_page<'a>(
        &self,
        number: u64,
        buffer: &'a mut [u8; PAGE_BYTES],
    ) -> io::Result<&'a [Entry]> {
        self.file.read_exact_at(buffer, number * PAGE_BYTES as u64)?;
        let is_intact = buffer.starts_with(&checksum(number, buffer));
        let (slots, _) = buffer[HEADER_BYTES..].as_chunks();
        match slots.get(..usize::from(buffer[CHECKSUM_BYTES])) {
            Some(entries) if is_intact => Ok(entries),
            _ => Err(io::Error::new(ErrorKind::InvalidData, "checksum mismatch")),
        }
    }
}

/// Reads a [`SortedFile`] in ascending order.
pub(crate) struct EntryCursor<'a> {
    file: &'a SortedFile,
    next_page: u64,
    /// Rest of the current page, in descending order.
    unread: Vec<Entry>,
}

impl EntryCursor<'_> {
    /// Returns the next entry, or `None` at the end.
    pub(crate) fn advance(&mut self) -> io::Result<Option<Entry>> {
        while self.unread.is_empty() && self.next_page < self.file.pages {
            let mut buffer = [0; PAGE_BYTES];
            let page = self.file.read_page(self.next_page, &mut buffer)?;
            self.unread.extend(page.iter().rev());
            self.next_page += 1;
        }
        Ok(self.unread.pop())
    }
}

/// Appends the entries of `id` in `sorted` to `found`.
pub(crate) fn find_sorted(sorted: &[Entry], id: &[u8; ID_BYTES], found: &mut Vec<Entry>) {
    let first = sorted.partition_point(|entry| entry[..ID_BYTES] < id[..]);
    found.extend(sorted[first..].iter().take_while(|entry| entry.starts_with(id)));
}

/// First page that may hold `id`, in a file of `len` entries.
fn home_page(id: &[u8], len: u64) -> u64 {
    let prefix = u64::from_be_bytes(*id.first_chunk().expect("an id has 16 bytes"));
    ((u128::from(prefix) * u128::from(len.div_ceil(PAGE_ENTRIES_MEAN))) >> 64) as u64
}

fn encode_page(number: u64, entries: &[Entry]) -> [u8; PAGE_BYTES] {
    let mut page = [0; PAGE_BYTES];
    page[CHECKSUM_BYTES] = entries.len() as u8;
    page[HEADER_BYTES..][..size_of_val(entries)].copy_from_slice(entries.as_flattened());
    let checksum = checksum(number, &page);
    page[..CHECKSUM_BYTES].copy_from_slice(&checksum);
    page
}

fn checksum(number: u64, page: &[u8; PAGE_BYTES]) -> [u8; CHECKSUM_BYTES] {
    (crc32fast::hash(&page[CHECKSUM_BYTES..]) ^ number as u32).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flipped_bit_fails_the_lookup() {
        let mut entry = Some([7; 28]);
        let sorted = SortedFile::write(&ScratchSpace::default(), 1, || Ok(entry.take())).unwrap();
        let intact = encode_page(0, &[[7; 28]]);
        let find_in = |page: &[u8]| {
            sorted.file.write_all_at(page, 0).unwrap();
            sorted.find(&[7; ID_BYTES], &mut Vec::new())
        };
        assert!(find_in(&intact).is_ok());
        for bit in 0..512 {
            let mut page = intact;
            page[bit / 8] ^= 1 << (bit % 8);
            assert!(find_in(&page).is_err(), "bit {bit}");
            assert!(sorted.cursor().advance().is_err(), "bit {bit}");
        }
    }
}
