//! Directory settings that name unfinished work, so that `status` need not search for it.

use mailrook_shared_state::{Codec, Setting, UPDATE_ATTEMPTS_MAX, too_many_conflicts};
use mailrook_store_api::{AccountDirectory, StoreError, StoreFuture};

/// Setting with one name per line. A listed name may have finished; the next writer prunes it.
pub(crate) struct UnfinishedList {
    pub(crate) setting: &'static str,
    /// True if the named work has begun and has not finished.
    pub(crate) is_unfinished:
        for<'a> fn(&'a dyn AccountDirectory, &'a str) -> StoreFuture<'a, bool>,
}

impl UnfinishedList {
    /// Returns the listed names.
    pub(crate) async fn names(
        &self,
        directory: &dyn AccountDirectory,
    ) -> Result<Vec<String>, StoreError> {
        Ok(lines(directory.setting(self.setting).await?))
    }

    /// Adds a name, and prunes the finished ones.
    ///
    /// Call this before the work begins, in case the node stops, and again afterwards: to another
    /// writer, work that has not begun looks finished.
    pub(crate) async fn record(
        &self,
        directory: &dyn AccountDirectory,
        name: String,
    ) -> Result<(), StoreError> {
        let setting = Setting::new(self.setting, Codec::BYTES);
        let mut required = vec![name];
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let row = setting.read(directory).await?;
            let (mut kept, mut pruned) = (Vec::new(), Vec::new());
            for name in lines(row.value) {
                match required.contains(&name) || (self.is_unfinished)(directory, &name).await? {
                    true => kept.push(name),
                    false => pruned.push(name),
                }
            }
            for name in &required {
                if !kept.contains(name) {
                    kept.push(name.clone());
                }
            }
            let value = kept.join("\n").into_bytes();
            if row.stored.as_ref() == Some(&value) {
                return Ok(());
            }
            let swap = setting.compare_and_put(directory, row.stored, Some(&value));
            if !swap.await?.is_written() {
                continue;
            }
            // Pruned work may have begun meanwhile, and found its name still listed.
            let required_before = required.len();
            for name in pruned {
                if (self.is_unfinished)(directory, &name).await? {
                    required.push(name);
                }
            }
            if required.len() == required_before {
                return Ok(());
            }
        }
        Err(too_many_conflicts())
    }
}

fn lines(stored: Option<Vec<u8>>) -> Vec<String> {
    let stored = stored.unwrap_or_default();
    String::from_utf8_lossy(&stored).lines().map(str::to_owned).collect()
}
