//! Typed view of a cluster-wide table.

use std::ops::Range;

use mailrook_shard::{SharedTableId, SharedTableOp};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;

use super::{
    Change, Codec, DecodeError, NotACounter, Row, Swap, UPDATE_ATTEMPTS_MAX, change,
    too_many_conflicts,
};

/// Rows of type `T` in a cluster-wide table. A table with several kinds of rows has one `Table` and
/// one key prefix for each.
///
/// A row that has expired by log time is absent. An undecodable row is an error, so that
/// [`Table::update`] never overwrites what a later version wrote; but see
/// [`Table::discarding_undecodable`].
pub struct Table<T> {
    id: SharedTableId,
    codec: Codec<T>,
    discards_undecodable: bool,
}

/// Decision of a read-modify-write.
pub enum Edit<T> {
    /// Writes nothing.
    Keep,
    /// Stores this value, until this time or forever.
    Put(T, Option<Timestamp>),
    /// Removes the row.
    Delete,
}

/// Result of a scan. An undecodable row does not hide the others.
pub struct Scan<T> {
    /// Keys and values.
    pub rows: Vec<(Vec<u8>, T)>,
    /// Keys of the undecodable rows, with the causes.
    pub undecodable: Vec<(Vec<u8>, DecodeError)>,
}

impl<T> Table<T> {
    /// Declares the rows of a table from [`table_ids`](crate::table_ids).
    pub const fn new(id: SharedTableId, codec: Codec<T>) -> Self {
        Self { id, codec, discards_undecodable: false }
    }

    /// Makes an undecodable row read as absent, so that an update replaces it. For caches and
    /// statistics.
    pub const fn discarding_undecodable(mut self) -> Self {
        self.discards_undecodable = true;
        self
    }

    /// Reads a row's value.
    pub async fn get(self, tables: &dyn SharedTables, key: &[u8]) -> Result<Option<T>, StoreError> {
        let stored = tables.get(self.id, key.to_vec()).await?;
        self.decode(stored.as_deref())
    }

    /// Reads the values of several rows, in order, with one call per shard.
    pub async fn get_many(
        self,
        tables: &dyn SharedTables,
        keys: Vec<Vec<u8>>,
    ) -> Result<Vec<Option<T>>, StoreError> {
        let stored = tables.get_many(self.id, keys).await?;
        stored.iter().map(|row| self.decode(row.as_deref())).collect()
    }

    /// Reads a row for a later [`Table::compare_and_put`].
    pub async fn read(self, tables: &dyn SharedTables, key: &[u8]) -> Result<Row<T>, StoreError> {
        let stored = tables.get(self.id, key.to_vec()).await?;
        let value = self.decode(stored.as_deref())?;
        Ok(Row { value, stored })
    }

    /// Reads at most `limit` rows whose keys start with `prefix`; see [`SharedTables::scan`].
    pub async fn scan(
        self,
        tables: &dyn SharedTables,
        prefix: &[u8],
        limit: u32,
    ) -> Result<Scan<T>, StoreError> {
        Ok(self.decode_all(tables.scan(self.id, prefix.to_vec(), limit).await?))
    }

    /// Reads the rows with the greatest keys in `keys`; see [`SharedTables::scan_descending`]. Also
    /// returns the exclusive end of the unread range, which is `None` on the last page.
    pub async fn scan_descending(
        self,
        tables: &dyn SharedTables,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> Result<(Scan<T>, Option<Vec<u8>>), StoreError> {
        let page = tables.scan_descending(self.id, keys, limit).await?;
        let unread_end = page.unread_end();
        Ok((self.decode_all(page.entries), unread_end))
    }

    /// Builds a change that stores a row.
    pub fn put(self, key: &[u8], value: &T, expires: Option<Timestamp>) -> Change<()> {
        let value = self.encode(value);
        change::unconditional(self.id, key, SharedTableOp::Put { value, expires })
    }

    /// Builds a change that removes a row.
    pub fn delete(self, key: &[u8]) -> Change<()> {
        change::unconditional(self.id, key, SharedTableOp::Delete)
    }

    /// Builds a change that stores a row if its bytes are `expected`, where `None` means absent.
    pub fn compare_and_put(
        self,
        key: &[u8],
        expected: Option<Vec<u8>>,
        value: &T,
        expires: Option<Timestamp>,
    ) -> Change<Swap> {
        change::compare_and_put(self.id, key, expected, self.encode(value), expires)
    }

    /// Builds a change that removes a row if its bytes are `expected`.
    pub fn compare_and_delete(self, key: &[u8], expected: Vec<u8>) -> Change<Swap> {
        change::compare_and_delete(self.id, key, Some(expected))
    }

    /// Changes a row atomically. `edit` runs again after each conflict, at most
    /// [`UPDATE_ATTEMPTS_MAX`] times; the result of its last run is returned.
    ///
    /// # Errors
    /// After [`StoreError::Unavailable`] the edit may have been applied. It is not repeated, since
    /// that could apply it twice.
    pub async fn update<R>(
        self,
        tables: &dyn SharedTables,
        key: &[u8],
        mut edit: impl FnMut(Option<T>) -> (Edit<T>, R),
    ) -> Result<R, StoreError> {
        self.try_update(tables, key, |value| Ok(edit(value))).await
    }

    /// Like [`Table::update`], but `edit` may fail, which writes nothing.
    pub async fn try_update<R, E: From<StoreError>>(
        self,
        tables: &dyn SharedTables,
        key: &[u8],
        mut edit: impl FnMut(Option<T>) -> Result<(Edit<T>, R), E>,
    ) -> Result<R, E> {
        let mut stored = tables.get(self.id, key.to_vec()).await?;
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let (decision, result) = edit(self.decode(stored.as_deref())?)?;
            let change = match decision {
                Edit::Keep => return Ok(result),
                Edit::Put(value, expires) => self.compare_and_put(key, stored, &value, expires),
                Edit::Delete => change::compare_and_delete(self.id, key, stored),
            };
            match change.apply(tables).await? {
                Swap::Written => return Ok(result),
                Swap::Conflict(found) => stored = found,
            }
        }
        Err(too_many_conflicts().into())
    }

    /// Returns the stored form of a value.
    pub fn encode(self, value: &T) -> Vec<u8> {
        (self.codec.encode)(value)
    }

    /// Decodes stored bytes, such as those of a [`Swap::Conflict`].
    pub fn decode(self, stored: Option<&[u8]>) -> Result<Option<T>, StoreError> {
        match stored.map(self.codec.decode).transpose() {
            Err(_) if self.discards_undecodable => Ok(None),
            decoded => Ok(decoded?),
        }
    }

    fn decode_all(self, entries: Vec<(Vec<u8>, Vec<u8>)>) -> Scan<T> {
        let (mut rows, mut undecodable) = (Vec::with_capacity(entries.len()), Vec::new());
        for (key, stored) in entries {
            match (self.codec.decode)(&stored) {
                Ok(value) => rows.push((key, value)),
                Err(error) => undecodable.push((key, error)),
            }
        }
        Scan { rows, undecodable }
    }
}

impl Table<i64> {
    /// Builds a change that adds to a [`Codec::COUNTER`] and returns the total. An absent row counts
    /// as zero.
    pub fn add(
        self,
        key: &[u8],
        delta: i64,
        expires: Option<Timestamp>,
    ) -> Change<Result<i64, NotACounter>> {
        change::add(self.id, key, delta, expires)
    }
}

// Derived implementations would require `T: Copy`.
impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Table<T> {}
