//! The site settings, as the directory stores them: one JSON value, replaced by compare-and-set.
//!
//! This module does not validate settings, and knows no node's file.

use mailrook_config::SiteSettings;
use mailrook_shared_state::{Codec, Setting, Swap};
use mailrook_store_api::{AccountDirectory, StoreError, meta::SETTING_BYTES_MAX};
use serde::{Deserialize, Serialize};

const SETTING: Setting<'static, StoredSettings> = Setting::new(StoredSettings::NAME, Codec::JSON);

/// Site settings with their revision. The default stands for a directory that has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSettings {
    /// Number of writes so far.
    pub revision: u64,
    /// Values by name.
    pub values: SiteSettings,
}

impl StoredSettings {
    /// Name of the directory's setting.
    pub const NAME: &'static str = "site-settings";

    /// Reads the settings.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<StoredSettings, StoreError> {
        Ok(SETTING.get(directory).await?.unwrap_or_default())
    }

    /// Refuses values that the directory cannot hold.
    pub fn check_size(values: &SiteSettings) -> Result<(), StoreError> {
        let stored = StoredSettings { revision: u64::MAX, values: values.clone() };
        match serde_json::to_vec(&stored).map_or(0, |json| json.len()) {
            ..=SETTING_BYTES_MAX => Ok(()),
            bytes => Err(StoreError::Unacceptable(format!(
                "the site settings would take {bytes} bytes, and the limit is {SETTING_BYTES_MAX}: \
                 keep the longest list in each node's file"
            ))),
        }
    }

    /// Replaces the values of revision `expected`. Returns `None` if another revision is stored.
    pub async fn replace(
        directory: &dyn AccountDirectory,
        expected: u64,
        values: SiteSettings,
    ) -> Result<Option<StoredSettings>, StoreError> {
        StoredSettings::check_size(&values)?;
        let row = SETTING.read(directory).await?;
        let old = row.value.unwrap_or_default();
        if old.revision != expected || old.values == values {
            return Ok((old.revision == expected).then_some(old));
        }
        let new = StoredSettings { revision: expected + 1, values };
        let swap = SETTING.compare_and_put(directory, row.stored, Some(&new)).await?;
        Ok(matches!(swap, Swap::Written).then_some(new))
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    fn comment(text: &str) -> SiteSettings {
        SiteSettings::parse_assignment("imap.comment", text).unwrap()
    }

    #[tokio::test]
    async fn replacement_needs_the_revision_and_room() {
        let store = MemoryCluster::new();
        let replace =
            |revision, text: &str| StoredSettings::replace(&store, revision, comment(text));
        assert_eq!(replace(0, "a").await.unwrap().unwrap().revision, 1);
        assert_eq!(replace(0, "b").await.unwrap(), None);
        let large = replace(1, &"c".repeat(SETTING_BYTES_MAX)).await.unwrap_err();
        assert!(large.to_string().contains("the limit is 65536"), "{large}");
        let stored = store.setting("site-settings").await.unwrap().unwrap();
        assert_eq!(stored, br#"{"revision":1,"values":{"imap.comment":"\"a\""}}"#);
    }
}
