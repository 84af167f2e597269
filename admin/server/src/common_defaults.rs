//! Defaults that begin at [`Feature::CommonDefaults`], and the opt-outs that must outlast that.
//!
//! Release 0.5.0 stores "off" by deleting a setting. Such a choice is inferred from what remains,
//! and stored as a value just before the level rises, when no node of 0.5.0 can change it any more.

use mailrook_admin_api::UpcomingDefault;
use mailrook_admin_host::{AdminError, stored_settings::StoredSettings};
use mailrook_limits::retention::Autoexpunge;
use mailrook_quota_sweep::has_used_kept_mail;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject, meta_query},
};
use mailrook_types::Feature;

use crate::{
    auto_rebalance::{auto_rebalance_commands, stored_rate},
    auto_shards::{auto_shards_commands, stored_auto_shards},
};

/// Settings without a stored value, below the level.
#[derive(Default)]
pub struct UnsetDefaults {
    /// Those that an operator seems to have turned off.
    pub opt_outs: Vec<UpcomingDefault>,
    /// Those that the level turns on.
    pub upcoming: Vec<UpcomingDefault>,
}

impl UnsetDefaults {
    /// Infers both lists from the stored settings.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<UnsetDefaults, StoreError> {
        let mut unset = UnsetDefaults::default();
        let level = directory.read(meta_query::cluster_settings()).await?.feature_level;
        if level >= Feature::CommonDefaults.level() {
            return Ok(unset);
        }
        let has_kept = has_used_kept_mail(directory).await?;
        // A site that 0.5.0 has founded got this setting, and began with all three turned on.
        let settings = StoredSettings::read(directory).await?.values;
        let were_on = has_kept && settings.get("imap.search_visible_text").is_some();

        let mut keeping = policies::list::<Autoexpunge>(directory, None).await?;
        keeping.retain(|stored| stored.value.keep_deleted_days.is_some());
        if keeping.iter().all(|stored| stored.key.owner != PolicySubject::Site) {
            unset.add(UpcomingDefault::KeptMail, were_on || (has_kept && keeping.is_empty()));
        }
        let (rate, adds_shards) =
            (stored_rate(directory).await?, stored_auto_shards(directory).await?);
        // `--shards auto` stores a rate too.
        let is_rate_deleted = rate.is_none() && (were_on || adds_shards == Some(true));
        if rate.is_none() {
            unset.add(UpcomingDefault::AutoRebalance, is_rate_deleted);
        }
        // Without rebalancing, no shards are added.
        if adds_shards.is_none() && (were_on || rate != Some(0)) {
            unset.add(UpcomingDefault::AutoShards, were_on);
        }
        Ok(unset)
    }

    fn add(&mut self, default: UpcomingDefault, is_opt_out: bool) {
        match is_opt_out {
            true => self.opt_outs.push(default),
            false => self.upcoming.push(default),
        }
    }
}

/// Stores "off" for each default that an operator has turned off. Must precede a rise of the level.
///
/// # Errors
/// Fails if the directory is unavailable, or a setting changes meanwhile.
pub async fn store_opt_outs(directory: &dyn AccountDirectory) -> Result<(), AdminError> {
    for default in UnsetDefaults::read(directory).await?.opt_outs {
        let commands = match default {
            UpcomingDefault::KeptMail => {
                keep_no_deleted_mail(directory).await?;
                continue;
            }
            UpcomingDefault::AutoRebalance => auto_rebalance_commands(0),
            UpcomingDefault::AutoShards => auto_shards_commands(false),
        };
        for command in commands {
            directory.command(command).await?;
        }
    }
    Ok(())
}

async fn keep_no_deleted_mail(directory: &dyn AccountDirectory) -> Result<(), AdminError> {
    let key = PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Site);
    let stored = policies::get::<Autoexpunge>(directory, key.clone()).await?;
    let (version, ages) = stored.map(|stored| (stored.version, stored.value)).unwrap_or_default();
    let ages = ages.or(Autoexpunge { keep_deleted_days: Some(0), ..Autoexpunge::default() });
    let change = PolicyChange { version_before: Some(version), ..policies::put(key, &ages) };
    policies::change(directory, vec![change]).await??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::UpcomingDefault::{AutoRebalance, AutoShards, KeptMail};
    use mailrook_store_api::meta::{MetaCommand, meta_command};
    use mailrook_store_memory::MemoryCluster;

    use mailrook_quota_sweep::note_kept_mail;

    use super::*;
    use crate::fetch_auto_rebalance;

    // Settings as 0.5.0 stores them.
    const KEPT: (&str, &str) = ("kept-mail", r#""begun""#);
    const FOUNDED: (&str, &str) =
        ("site-settings", r#"{"revision":1,"values":{"imap.search_visible_text":"true"}}"#);
    const RATE: (&str, &str) = ("auto-rebalance-rate", "1000");
    const SHARDS: (&str, &str) = ("auto-shards", "on");

    /// Lists the features that are on.
    async fn enabled(store: &MemoryCluster) -> Vec<UpcomingDefault> {
        let key = PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Site);
        let site = policies::get::<Autoexpunge>(store, key).await.unwrap();
        let site = site.map(|stored| stored.value).unwrap_or_default();
        let ages = site.or(Autoexpunge::built_in(store).await.unwrap());
        let rebalancing = fetch_auto_rebalance(store).await.unwrap();
        let features = [
            (KeptMail, !ages.keep_deleted().is_zero()),
            (AutoRebalance, rebalancing.is_some()),
            (AutoShards, rebalancing.is_some_and(|it| it.adds_shards)),
        ];
        features.into_iter().filter_map(|(feature, is_on)| is_on.then_some(feature)).collect()
    }

    #[tokio::test]
    async fn kept_mail_of_this_release_is_no_sign_of_an_opt_out() {
        let store = MemoryCluster::with_directory_at(16);
        note_kept_mail(&store).await.unwrap();
        assert_eq!(UnsetDefaults::read(&store).await.unwrap().opt_outs, []);
        assert_eq!(store.setting(KEPT.0).await.unwrap(), None, "0.5.0 would act on it");
        let (name, value) = (KEPT.0.to_owned(), Some(KEPT.1.into()));
        store.command(MetaCommand::PutSetting { name, value }).await.unwrap();
        note_kept_mail(&store).await.unwrap();
        assert_eq!(UnsetDefaults::read(&store).await.unwrap().opt_outs, [KeptMail]);
    }

    #[tokio::test]
    async fn announced_defaults_begin_at_level_17_and_opt_outs_stay() {
        let all = vec![KeptMail, AutoRebalance, AutoShards];
        for (settings, expected) in [
            (vec![], all.clone()),
            (vec![FOUNDED, RATE], all.clone()),
            (vec![("kept-mail", r#""founding""#), FOUNDED, RATE, SHARDS], all),
            (vec![KEPT], vec![AutoRebalance, AutoShards]),
            (vec![SHARDS], vec![KeptMail]),
            (vec![KEPT, FOUNDED, RATE, SHARDS], vec![AutoRebalance, AutoShards]),
            (vec![KEPT, FOUNDED, RATE], vec![AutoRebalance]),
            (vec![KEPT, FOUNDED], vec![]),
            (vec![("auto-rebalance-rate", "0")], vec![KeptMail]),
            (vec![("auto-shards-off", "off")], vec![KeptMail, AutoRebalance]),
        ] {
            let store = MemoryCluster::with_directory_at(16);
            for &(name, value) in &settings {
                let (name, value) = (name.to_owned(), Some(value.into()));
                store.command(MetaCommand::PutSetting { name, value }).await.unwrap();
            }
            let before = enabled(&store).await;
            let UnsetDefaults { upcoming, opt_outs } = UnsetDefaults::read(&store).await.unwrap();
            store_opt_outs(&store).await.unwrap();
            assert_eq!(enabled(&store).await, before, "{settings:?}");
            store.write(meta_command::raise_feature_level(17)).await.unwrap().unwrap();
            let mut after = enabled(&store).await;
            assert_eq!(after, expected, "{settings:?}");
            assert!(opt_outs.iter().all(|feature| !after.contains(feature)), "{settings:?}");
            after.retain(|feature| !before.contains(feature));
            assert_eq!(after, upcoming, "{settings:?}");
            assert_eq!(UnsetDefaults::read(&store).await.unwrap().upcoming, []);
        }
    }
}
