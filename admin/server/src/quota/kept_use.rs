//! Record of whether a site has kept deleted mail below [`Feature::CommonDefaults`].
//!
//! A shard may keep mail after the setting is gone, so the settings cannot tell.

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{PolicyKind, meta_query},
};
use mailrook_types::Feature;
use serde::{Deserialize, Serialize};

const USE: Setting<'static, KeptMailUse> = Setting::new("kept-mail", Codec::JSON);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum KeptMailUse {
    /// Left by an interrupted first start of 0.5.0.
    Founding,
    Begun,
}

/// Makes the sweep look for kept mail from now on. Must precede whatever keeps it.
pub(crate) async fn note_kept_mail(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    USE.update(directory, |_| Ok::<_, StoreError>(Some(KeptMailUse::Begun))).await.map(drop)
}

/// True if a time for keeping deleted mail has ever been set, or kept mail has been restored.
pub(crate) async fn has_used_kept_mail(
    directory: &dyn AccountDirectory,
) -> Result<bool, StoreError> {
    Ok(USE.get(directory).await? == Some(KeptMailUse::Begun))
}

/// False if no account can have kept mail.
pub(super) async fn may_have_kept_mail(
    directory: &dyn AccountDirectory,
) -> Result<bool, StoreError> {
    let level = directory.read(meta_query::cluster_settings()).await?.feature_level;
    Ok(level >= Feature::CommonDefaults.level()
        || USE.get(directory).await?.is_some()
        || directory.setting(&PolicyKind::LEGAL_HOLD.version_setting()).await?.is_some())
}
