//! Paging through the directory's lists.

use mailrook_meta::{MetaAnswer, MetaQuery, meta_list::Listing};

use crate::{StoreError, StoreFuture};

/// Stream of a list's records, from [`DirectoryCalls::list`](crate::DirectoryCalls::list).
///
/// Holds at most one page, and queries the next one only on demand. After an error or a cancelled
/// read, the next read repeats the same query.
#[must_use = "a list is not queried until it is read"]
pub struct DirectoryPages<'a, T> {
    query: Box<SendQuery<'a>>,
    listing: Listing<T>,
    /// Rest of the page that [`DirectoryPages::next_record`] has begun.
    unread: std::vec::IntoIter<T>,
}

type SendQuery<'a> = dyn Fn(MetaQuery) -> StoreFuture<'a, MetaAnswer> + Send + Sync + 'a;

impl<'a, T> DirectoryPages<'a, T> {
    pub(crate) fn new(query: Box<SendQuery<'a>>, listing: Listing<T>) -> Self {
        DirectoryPages { query, listing, unread: Vec::new().into_iter() }
    }

    /// Returns the next records, at least one; `None` at the end of the list.
    pub async fn next_page(&mut self) -> Result<Option<Vec<T>>, StoreError> {
        if !self.unread.as_slice().is_empty() {
            return Ok(Some(self.unread.by_ref().collect()));
        }
        let answer = (self.query)(self.listing.query()).await?;
        Ok(self.listing.advance(answer)?)
    }

    /// Returns the next record; `None` at the end of the list.
    pub async fn next_record(&mut self) -> Result<Option<T>, StoreError> {
        if self.unread.as_slice().is_empty() {
            self.unread = self.next_page().await?.unwrap_or_default().into_iter();
        }
        Ok(self.unread.next())
    }

    /// Collects all remaining records.
    pub async fn all(mut self) -> Result<Vec<T>, StoreError> {
        let mut all = Vec::new();
        while let Some(page) = self.next_page().await? {
            all.extend(page);
        }
        Ok(all)
    }
}
