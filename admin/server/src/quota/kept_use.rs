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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum KeptMailUse {
    /// Kept mail was restored, or the first start of 0.5.0 was interrupted.
    #[serde(rename = "founding")]
    Possible,
    /// A time was set. If none is set now, the site has opted out.
    Begun,
}

/// Makes the sweep look for kept mail from now on. Must precede whatever keeps it.
pub(crate) async fn note_kept_mail(
    directory: &dyn AccountDirectory,
    new: KeptMailUse,
) -> Result<(), StoreError> {
    USE.update(directory, |old| Ok::<_, StoreError>(old.max(Some(new)))).await.map(drop)
}

/// True if a time for keeping deleted mail has ever been set, or 0.5.0 has restored kept mail.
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
