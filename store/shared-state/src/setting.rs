//! Typed view of a cluster-wide setting.

use mailrook_meta::{MetaCommand, MetaRefusal, MetaReply};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::ReplyDecoder;

use super::{Codec, Row, Swap, UPDATE_ATTEMPTS_MAX, too_many_conflicts};

/// Setting of type `T` in the directory.
///
/// An undecodable value is an error, and a write that the directory refuses is
/// [`StoreError::Unacceptable`].
pub struct Setting<'a, T> {
    name: &'a str,
    codec: Codec<T>,
}

impl<'a, T> Setting<'a, T> {
    /// Declares a setting.
    pub const fn new(name: &'a str, codec: Codec<T>) -> Self {
        Self { name, codec }
    }

    /// Reads the value; `None` if it is not set.
    pub async fn get(&self, directory: &dyn AccountDirectory) -> Result<Option<T>, StoreError> {
        Ok(self.read(directory).await?.value)
    }

    /// Reads the setting for a later [`Setting::compare_and_put`].
    pub async fn read(&self, directory: &dyn AccountDirectory) -> Result<Row<T>, StoreError> {
        let stored = directory.setting(self.name).await?;
        let value = self.decode(stored.as_deref())?;
        Ok(Row { value, stored })
    }

    /// Sets or removes the setting, whatever its value is.
    pub async fn put(
        &self,
        directory: &dyn AccountDirectory,
        value: Option<&T>,
    ) -> Result<(), StoreError> {
        let (name, value) = (self.name.to_owned(), value.map(self.codec.encode));
        let written = write(directory, MetaCommand::PutSetting { name, value });
        written.await.map(drop)
    }

    /// Sets or removes the setting if its bytes are `expected`, where `None` means not set.
    pub async fn compare_and_put(
        &self,
        directory: &dyn AccountDirectory,
        expected: Option<Vec<u8>>,
        value: Option<&T>,
    ) -> Result<Swap, StoreError> {
        let value = value.map(self.codec.encode);
        swap(directory, self.name, expected, value).await
    }

    /// Replaces the value with the one that `edit` returns, and returns that. `None` means not set.
    /// `edit` runs again after each conflict, at most [`UPDATE_ATTEMPTS_MAX`] times. An unchanged
    /// value is not written.
    ///
    /// # Errors
    /// After [`StoreError::Unavailable`] the edit may have been applied.
    pub async fn update<E: From<StoreError>>(
        &self,
        directory: &dyn AccountDirectory,
        mut edit: impl FnMut(Option<T>) -> Result<Option<T>, E>,
    ) -> Result<Option<T>, E> {
        let mut stored = directory.setting(self.name).await?;
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let value = edit(self.decode(stored.as_deref())?)?;
            let encoded = value.as_ref().map(self.codec.encode);
            if encoded == stored {
                return Ok(value);
            }
            match swap(directory, self.name, stored, encoded).await? {
                Swap::Written => return Ok(value),
                Swap::Conflict(found) => stored = found,
            }
        }
        Err(too_many_conflicts().into())
    }

    /// Returns the value, after storing `initial` if none is set. Nodes that race to create a
    /// secret all get the same one.
    pub async fn get_or_insert(
        &self,
        directory: &dyn AccountDirectory,
        initial: T,
    ) -> Result<T, StoreError> {
        if let Some(value) = self.get(directory).await? {
            return Ok(value);
        }
        let encoded = (self.codec.encode)(&initial);
        match swap(directory, self.name, None, Some(encoded)).await? {
            Swap::Written => Ok(initial),
            Swap::Conflict(found) => self.decode(found.as_deref())?.ok_or_else(too_many_conflicts),
        }
    }

    /// Decodes a value that was read elsewhere, for example from a backup.
    pub fn decode(&self, stored: Option<&[u8]>) -> Result<Option<T>, StoreError> {
        stored.map(self.codec.decode).transpose().map_err(|error| {
            StoreError::Internal(format!("the setting {} is damaged: {error}", self.name))
        })
    }
}

async fn swap(
    directory: &dyn AccountDirectory,
    name: &str,
    expected: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
) -> Result<Swap, StoreError> {
    let name = name.to_owned();
    write(directory, MetaCommand::CompareAndPutSetting { name, expected, value }).await
}

async fn write(directory: &dyn AccountDirectory, command: MetaCommand) -> Result<Swap, StoreError> {
    let decoder = ReplyDecoder::new("put_setting", |reply| match reply {
        MetaReply::Done => Some(Ok(Swap::Written)),
        MetaReply::SettingConflict(found) => Some(Ok(Swap::Conflict(found))),
        MetaReply::Refused(refusal) => Some(Err(refusal)),
        _ => None,
    });
    let outcome = decoder.decode(directory.command(command).await?)?;
    outcome.map_err(|refusal: MetaRefusal| StoreError::Unacceptable(refusal.to_string()))
}
