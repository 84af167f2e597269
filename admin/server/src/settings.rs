//! Handlers for the site settings.
//!
//! They name the hosts that get the site's passwords, so only the Unix socket may change them.

use std::{collections::BTreeMap, env, sync::Arc, time::Duration};

use mailrook_account_sync::{
    Outcome, Progress, RenameServices, SyncOptions, reconcile, service::has_synced_accounts,
};
use mailrook_admin_api::{
    AccountSyncReport, AdminReply, AdminRequest, MaskedSettings, NodeSettingsInfo,
    NodeSettingsResult, Secret, SettingChange, SettingsExport, SettingsOutcome, SettingsRequest,
};
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_admin_host::{NodeSettingsReport, NodeSettingsState};
use mailrook_config::{Environment, LdapConfig, SiteSettingChange, SiteSettings};
use mailrook_ldap::{LdapClient, UserSource};
use mailrook_types::Domain;
use tokio::time::timeout;

use crate::request_handler::{AdminError, AdminResult, RequestHandler};

/// Time after which an export does without the directory, so that it works without a quorum.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of the trial sync, which leaves the nodes the rest of a request's minute.
const TRIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings that apply to mail that is already queued. Its expiry time is fixed on arrival.
const OF_QUEUED_MAIL: [&str; 4] =
    ["outgoing.dane", "outgoing.mta_sts", "outgoing.retry", "outgoing.route"];

impl RequestHandler {
    /// Handles a request that may have come by any way.
    pub(crate) async fn list_settings(&self, request: SettingsRequest) -> AdminResult {
        if request != SettingsRequest::List {
            return Err(AdminError::Forbidden(
                "site settings can be changed only on a node's Unix socket, because they decide \
                 where the site's secrets are sent: run `mailrook config` on a node"
                    .to_owned(),
            ));
        }
        let masked = StoredSettings::read(&*self.directory).await?.values.masked();
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(AdminReply::SiteSettings {
            site_settings: MaskedSettings(masked.iter().map(owned).collect()),
        })
    }

    /// Handles a request that came over this node's Unix socket.
    pub(crate) async fn handle_socket_settings(&self, request: SettingsRequest) -> AdminResult {
        match request {
            SettingsRequest::List => self.list_settings(request).await,
            SettingsRequest::Export => {
                // The revision keeps a change from building on outdated values.
                let read = timeout(EXPORT_TIMEOUT, StoredSettings::read(&*self.directory)).await;
                let (revision, values) = match (read, self.host.site_settings()) {
                    (Ok(Ok(stored)), _) => (stored.revision, stored.values),
                    (_, Some(host)) => host.last_read(),
                    (_, None) => {
                        return Err(AdminError::Unavailable(
                            "the directory did not answer".to_owned(),
                        ));
                    }
                };
                let secret = |(name, value): (&str, &str)| (name.into(), Secret::new(value.into()));
                let names = Environment::of_process().origins().into_iter().map(|(_, name)| name);
                let read = |name| env::var(&name).ok().map(|value| (name, Secret::new(value)));
                let variables: BTreeMap<String, Secret> = names.filter_map(read).collect();
                let values = values.iter().map(secret).collect();
                let settings_export = Box::new(SettingsExport { revision, values, variables });
                Ok(AdminReply::SettingsExport { settings_export })
            }
            SettingsRequest::Replace { revision, values, dry_run } => {
                let values =
                    values.0.into_iter().map(|(name, value)| (name, value.reveal().into()));
                let new = SiteSettings::from_iter(values);
                // Errors are logged, and may quote a zone.
                let outcome = self.replace_settings(revision, &new, dry_run).await;
                let outcome = outcome.map_err(|error| match error {
                    AdminError::Refused(why) => AdminError::Refused(new.mask_text(&why)),
                    AdminError::Invalid(why) => AdminError::Invalid(new.mask_text(&why)),
                    other => other,
                })?;
                Ok(AdminReply::SettingsOutcome { settings_outcome: Box::new(outcome) })
            }
        }
    }

    async fn replace_settings(
        &self,
        revision: u64,
        new: &SiteSettings,
        dry_run: bool,
    ) -> Result<SettingsOutcome, AdminError> {
        let refused = |why: &str| AdminError::Refused(why.to_owned());
        let outdated = || refused("the site settings have changed meanwhile: repeat the command");
        let host = self.host.site_settings().ok_or_else(|| refused("this server has no store"))?;
        let old = StoredSettings::read(&*self.directory).await?;
        if old.revision != revision {
            return Err(outdated());
        }
        let new = &new.replacing(&old.values);
        let change = |SiteSettingChange { name, old, new }| SettingChange { name, old, new };
        let changes = Vec::from_iter(old.values.changes(new).into_iter().map(change));
        let (mut reports, mut warnings) = (Vec::new(), Vec::new());
        if dry_run || !changes.is_empty() {
            reports = host.check(new.clone()).await?;
        }
        let refusals = Vec::from_iter(reports.iter().filter_map(|report| match &report.state {
            NodeSettingsState::Refused(why) => Some(format!("{} refuses: {why}", report.node)),
            _ => None,
        }));
        if !refusals.is_empty() && !changes.is_empty() {
            return Err(refused(&format!("nothing was changed\n{}", refusals.join("\n"))));
        }
        if let Some(to) = host.running_config().cold.to
            && changes.iter().any(|change| change.name == "cold.to")
            // The node's file may override the setting, and then nothing changes.
            && !host.source().config(new).is_ok_and(|config| config.cold.to.as_ref() == Some(&to))
            && let Some(cold) = self.host.cold()
        {
            crate::cold::check_location_is_unused(&cold.status().await)?;
        }
        if changes.iter().any(|change| change.name.starts_with("cold."))
            && let (Some(cold), Ok(config)) = (self.host.cold(), host.source().config(new))
        {
            let unusable =
                |why| format!("nothing was changed: the cold tier cannot be used: {why}");
            cold.check_access(&config, dry_run).await.map_err(|why| refused(&unusable(why)))?;
        }
        if !dry_run {
            let stored = StoredSettings::replace(&*self.directory, revision, new.clone()).await?;
            stored.ok_or_else(outdated)?;
            // The change is stored, and must reach the audit log whatever the nodes answer.
            reports = host.apply().await.unwrap_or_else(|error| {
                let state = NodeSettingsState::Unreachable(error.to_string());
                vec![NodeSettingsReport { node: "all nodes".into(), state, overrides: Vec::new() }]
            });
        } else if !changes.is_empty() {
            warnings.extend(self.effect_on_queue(&changes).await);
            if let Ok(config) = host.source().config(new) {
                let running = host.running_config();
                let known = running.warnings();
                warnings.extend(config.warnings().into_iter().filter(|it| !known.contains(it)));
                if changes.iter().any(|change| change.name.starts_with("ldap.")) {
                    let effect = self.effect_on_accounts(running.ldap, config.ldap);
                    warnings.extend(Box::pin(effect).await?);
                }
            }
        }
        let nodes = reports.into_iter().map(|report| node_info(report, new)).collect();
        Ok(SettingsOutcome { dry_run, changes, warnings, nodes })
    }

    async fn effect_on_queue(&self, changes: &[SettingChange]) -> Option<String> {
        let changed = |name: &str| changes.iter().any(|change| change.name == name);
        let effect = match OF_QUEUED_MAIL.into_iter().find(|name| changed(name)) {
            Some(name) => format!("the new {name} also applies to them"),
            None if changed("outgoing.expire_after") => "they keep their expiry times".to_owned(),
            None => return None,
        };
        match self.handle(AdminRequest::QueueSummary { limit: Some(1) }).await {
            Ok(AdminReply::QueueOverview(queue)) if queue.unreached.is_empty() => {
                let count = queue.queued_messages;
                (count > 0).then(|| format!("the queue has messages ({count}), and {effect}"))
            }
            _ => Some(format!("the queue may have messages, and {effect}")),
        }
    }

    /// Tries a sync with the new settings, on a copy of the directory.
    async fn effect_on_accounts(
        &self,
        old: Option<LdapConfig>,
        new: Option<LdapConfig>,
    ) -> Result<Option<String>, AdminError> {
        if old == new || !has_synced_accounts(&*self.directory).await? {
            return Ok(None);
        }
        let Some(ldap) = new else {
            let text = "this turns LDAP off: synced accounts stay, but their LDAP passwords stop \
                        working, and nobody is disabled any more";
            return Ok(Some(text.to_owned()));
        };
        let source = LdapClient::new(&ldap).map_err(AdminError::Refused)?;
        Ok(self.effect_of_sync(&source, ldap.group_domain.clone()).await)
    }

    /// Describes the changes that a sync from `source` would make, if any.
    pub(crate) async fn effect_of_sync(
        &self,
        source: &dyn UserSource,
        group_domain: Option<Domain>,
    ) -> Option<String> {
        let options =
            SyncOptions { dry_run: true, force: true, group_domain, ..Default::default() };
        let renames = RenameServices::without_migrations(self.mailstore.clone())
            .with_guard(Arc::new(self.address_holds()));
        let (directory, tables, progress) = (&*self.directory, &*self.tables, Progress::default());
        let trial = reconcile(directory, tables, &renames, source, &options, &progress);
        let Ok(report) = timeout(TRIAL_SYNC_TIMEOUT, trial).await else {
            return Some("a trial sync timed out, so accounts may be affected".to_owned());
        };
        let is_complete = matches!(report.outcome, Outcome::Completed);
        let AccountSyncReport { error, counts, .. } = report.into();
        if !is_complete {
            let why = error.unwrap_or_default();
            return Some(format!("a trial sync failed, so logins may fail too: {why}"));
        }
        let count = |(kind, count): (&String, _)| format!("{}: {count}", kind.replace('_', " "));
        let counts = Vec::from_iter(counts.iter().map(count)).join(", ");
        (!counts.is_empty()).then(|| {
            format!("unless it is held back as a mistake, a sync will change accounts ({counts})")
        })
    }
}

fn node_info(report: NodeSettingsReport, settings: &SiteSettings) -> NodeSettingsInfo {
    let (result, detail) = match report.state {
        NodeSettingsState::Applied => (NodeSettingsResult::Applied, String::new()),
        NodeSettingsState::NeedsRestart(keys) => {
            (NodeSettingsResult::NeedsRestart, keys.join(", "))
        }
        NodeSettingsState::Refused(why) => (NodeSettingsResult::Refused, settings.mask_text(&why)),
        NodeSettingsState::Unreachable(why) => (NodeSettingsResult::Unreachable, why),
    };
    NodeSettingsInfo { node: report.node, result, detail, overrides: report.overrides }
}
