//! Record of whether a site has kept deleted mail below [`Feature::CommonDefaults`].
//!
//! A shard may keep mail after the setting is gone, so the settings cannot tell.

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{PolicyKind, meta_query},
};
use mailrook_types::Feature;

/// Written by 0.5.0: `begun` once a time was set, or `founding` after an interrupted first start.
const USE: Setting<'static, String> = Setting::new("kept-mail", Codec::JSON);

/// Written instead of [`USE`], from which opt-outs are inferred.
const IS_POSSIBLE: Setting<'static, bool> = Setting::new("kept-mail-possible", Codec::JSON);

/// Makes the sweep look for kept mail from now on. Must precede whatever keeps it.
pub async fn note_kept_mail(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    IS_POSSIBLE.update(directory, |_| Ok::<_, StoreError>(Some(true))).await.map(drop)
}

/// True if 0.5.0 has ever set a time for keeping deleted mail, or restored kept mail.
pub async fn has_used_kept_mail(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    Ok(USE.get(directory).await?.as_deref() == Some("begun"))
}

/// False if no account can have kept mail.
pub async fn may_have_kept_mail(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    let level = directory.read(meta_query::cluster_settings()).await?.feature_level;
    Ok(level >= Feature::CommonDefaults.level()
        || USE.get(directory).await?.is_some()
        || IS_POSSIBLE.get(directory).await?.is_some()
        || directory.setting(&PolicyKind::LEGAL_HOLD.version_setting()).await?.is_some())
}
