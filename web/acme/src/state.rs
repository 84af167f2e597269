//! Interface to the key-value state that all nodes share.

use std::time::Duration;

use futures::future::BoxFuture;
use thiserror::Error;

/// The shared state is unreachable. An update may still have been applied.
#[derive(Clone, Debug, Error)]
#[error("{0}")]
pub struct StateError(pub String);

/// Future returned by shared state operations.
pub type StateFuture<'a, T> = BoxFuture<'a, Result<T, StateError>>;

/// Key-value state shared by all nodes. It contains private keys, so only the nodes may be able to
/// read it.
pub trait SharedState: Send + Sync + 'static {
    /// Value of an entry, unless it has expired.
    fn get<'a>(&'a self, key: &'a str) -> StateFuture<'a, Option<Vec<u8>>>;

    /// All entries whose keys start with `prefix`.
    fn list<'a>(&'a self, prefix: &'a str) -> StateFuture<'a, Vec<(String, Vec<u8>)>>;

    /// Sets an entry, or removes it. It expires after `lifetime`.
    fn put<'a>(
        &'a self,
        key: &'a str,
        value: Option<Vec<u8>>,
        lifetime: Option<Duration>,
    ) -> StateFuture<'a, ()>;

    /// Compare-and-swap: sets an entry if its value is `expected`, where `None` means absent.
    /// Returns true on success.
    fn replace<'a>(
        &'a self,
        key: &'a str,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Duration,
    ) -> StateFuture<'a, bool>;
}
