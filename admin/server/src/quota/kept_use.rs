//! Record of whether a site has ever kept deleted mail, and the default of a new site.
//!
//! A shard may keep mail after the setting is gone, so the settings cannot tell.

use mailrook_limits::retention::Autoexpunge;
use mailrook_shared_state::policies;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{MetaRefusal, PolicyKey, PolicyKind, PolicySubject, meta_command, meta_query},
};
use mailrook_types::Feature;
use serde::{Deserialize, Serialize};

/// Time for which a new site keeps deleted mail: the default of Exchange Online.
const NEW_SITE_DAYS: u64 = 14;

const USE: Setting<'static, KeptMailUse> = Setting::new("kept-mail", Codec::JSON);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum KeptMailUse {
    /// A new site has yet to store its default.
    Founding,
    Begun,
}

/// Raises a new directory to the feature level `level`, and makes it keep deleted mail. Completes an
/// interrupted call, and leaves any other directory alone.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn keep_deleted_on_new_site(
    directory: &dyn AccountDirectory,
    level: u32,
) -> Result<(), StoreError> {
    if level < Feature::KeptMail.level() {
        return Ok(());
    }
    // A policy needs the level, and only the level shows that the directory is new.
    if directory.read(meta_query::cluster_settings()).await?.is_at_first_level() {
        USE.put(directory, Some(&KeptMailUse::Founding)).await?;
    } else if USE.get(directory).await? != Some(KeptMailUse::Founding) {
        return Ok(());
    }
    let refused = |refusal: MetaRefusal| {
        StoreError::Unacceptable(format!("cannot found the site: {refusal}"))
    };
    directory.write(meta_command::raise_feature_level(level)).await?.map_err(refused)?;
    let ages = Autoexpunge { keep_deleted_days: Some(NEW_SITE_DAYS), ..Autoexpunge::default() };
    let put = policies::put(PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Site), &ages);
    policies::change(directory, vec![put]).await?.map_err(refused)?;
    note_kept_mail(directory).await
}

/// Makes the sweep look for kept mail from now on. Must precede whatever keeps it.
pub(crate) async fn note_kept_mail(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    USE.update(directory, |_| Ok::<_, StoreError>(Some(KeptMailUse::Begun))).await.map(drop)
}

/// False if no account can have kept mail.
pub(super) async fn may_have_kept_mail(
    directory: &dyn AccountDirectory,
) -> Result<bool, StoreError> {
    Ok(USE.get(directory).await?.is_some()
        || directory.setting(&PolicyKind::LEGAL_HOLD.version_setting()).await?.is_some())
}
