//! SIGHUP, `mailrook reload` and changes of the site settings: reloads atomically, without dropping
//! sessions. Changes that need a restart are reported.

use std::sync::atomic::Ordering;

use mailrook_admin_api::ReloadResult;
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_config::{Config, ConfigSource, SettingTable, TakesEffect};
use mailrook_health::log_expiring_certificates;
use mailrook_types::{Timestamp, message_memory::pool_memory_min};
use serde_json::Value;
use tracing::{info, warn};

use super::{
    applied_settings::AppliedSettings, file_watch, ldap::LdapSource, running_server::RunningServer,
    settings::networks,
};
use crate::tls;

/// Setting that can be reloaded only if the memory limit allows messages of the new size.
const MESSAGE_SIZE_MAX: &str = "smtp.message_size_max";

impl RunningServer {
    /// Reloads everything. Returns the changed settings, and which of them need a restart or have
    /// no effect.
    ///
    /// # Errors
    /// Fails if the configuration, a certificate or a secret is invalid; no setting is changed in
    /// that case.
    pub fn reload(&self) -> Result<ReloadResult, String> {
        let mut result = ReloadResult::default();
        self.settings.change(|settings| {
            let source = ConfigSource::load(settings.source.path());
            settings.reload(source.map_err(|error| error.to_string())?, |new| {
                if let Some((_, why)) = file_watch::load_secrets(new).pop() {
                    return Err(why);
                }
                result = self.apply_config(new, true)?;
                Ok(awaiting_restart(&self.config.read(), new))
            })
        })?;
        log_expiring_certificates(&self.expiries());
        if let Some(orders) = self.certificate_orders.get().cloned() {
            // The administrator may just have fixed the cause of a failed ACME order.
            tokio::spawn(async move { orders.retry_now().await });
        }
        Ok(result)
    }

    /// Applies the site settings over the file as it was last loaded.
    pub(super) fn reload_site_settings(&self, stored: StoredSettings) -> AppliedSettings {
        self.settings.change(|settings| {
            let logged = settings.refused.clone();
            settings.follow(stored, |new| {
                self.apply_config(new, false)?;
                Ok(awaiting_restart(&self.config.read(), new))
            });
            for (names, why) in settings.refused.iter().filter(|it| !logged.contains(it)) {
                warn!(?names, why, "cannot apply these site settings; keeping their old values");
            }
            settings.clone()
        })
    }

    /// Puts the reloadable settings of `new` in force. A failure changes nothing.
    fn apply_config(&self, new: &Config, read_certificates: bool) -> Result<ReloadResult, String> {
        let orders_certificates = self.certificate_orders.get().is_some() && new.acme.is_some();
        let certificates = match &self.tls {
            Some(_) if !read_certificates => None,
            Some(_) if !new.tls.certificate.is_empty() || orders_certificates => {
                Some(tls::load(new).map_err(|error| error.to_string())?)
            }
            _ => None,
        };
        let changes_ldap = self.config.read().ldap != new.ldap;
        let ldap = new.ldap.as_ref().filter(|_| changes_ldap).map(LdapSource::open).transpose()?;
        let mut config = self.config.write();
        let (mut live, mut needs_restart) = differences(&config, new);

        let merged = in_force(&config, new, certificates.is_some());
        // A larger size limit is deferred until the memory that it needs is available.
        let waits = merged.smtp.message_size_max != new.smtp.message_size_max;
        needs_restart.extend(live.extract_if(.., |name| waits && name == MESSAGE_SIZE_MAX));
        needs_restart.sort();
        let fixed = TakesEffect::OnCreation.setting_names();
        let is_fixed = |name: &mut String| fixed.contains(name);
        let without_effect: Vec<String> = needs_restart.extract_if(.., is_fixed).collect();

        let mut reloaded = Vec::new();
        if let (Some(tls), Some(certificates)) = (&self.tls, certificates) {
            tls.replace(certificates).map_err(|error| error.to_string())?;
            reloaded.push("certificates".to_owned());
        } else if live.iter().any(|name| name == "tls.certificate") {
            // Adding the first certificate or removing the last one changes whether the listeners
            // use TLS.
            needs_restart.push("tls.certificate".to_owned());
        }
        self.log.set_level(merged.log.level)?;
        let is_of_smtp = |name: &&String| {
            ["smtp.", "smtp_client", "rewrite"].iter().any(|of| name.starts_with(of))
        };
        if live.iter().any(|name| is_of_smtp(&name)) || config.submission != merged.submission {
            self.acceptors.change_smtp(&merged);
            if let Some(limiter) = self.listeners.limiter("smtp") {
                limiter.set_uncounted(super::settings::mail_servers(&merged));
            }
        }
        if let Some(filter) = &self.filter {
            filter.set_config(merged.filter.clone());
            filter.hooks().set_size_max(merged.smtp.message_size_max.as_usize());
        }
        self.trainer.set_ham_delay(merged.filter.ham_delay.map(|delay| delay.0));
        self.sieve.set_config(merged.sieve.clone());
        if let Some(delivery) = &self.sieve_delivery {
            delivery.store().set_config(merged.sieve.clone());
        }
        if changes_ldap {
            self.ldap.install(&merged, ldap, Some(Timestamp::now()));
        }
        self.message_size_max.store(merged.smtp.message_size_max.0, Ordering::Relaxed);
        self.acceptors.mail_access.reload(&merged.imap);
        self.throttle.set_trusted_networks(networks(&merged.login.trusted));
        if live.iter().any(|name| name.starts_with("backup.")) {
            self.backups.change_config(merged.backup.clone());
        }
        if config.cold != merged.cold {
            self.cold.change_config(&merged);
        }
        reloaded.extend(live.into_iter().filter(|name| name != "tls.certificate"));
        *config = merged;
        info!(?reloaded, ?needs_restart, ?without_effect, "reloaded");
        Ok(ReloadResult { reloaded, needs_restart, without_effect })
    }
}

/// Effective configuration after a reload: new values for reloadable settings, and old values for
/// the others until a restart. The next reload again reports those settings as needing a restart.
pub(super) fn in_force(old: &Config, new: &Config, certificates: bool) -> Config {
    let mut merged = old.clone();
    if certificates {
        merged.tls = new.tls.clone();
    }
    merged.reload(new);
    let size_max = new.smtp.message_size_max.0;
    if pool_memory_min(size_max) > old.message_memory().0 {
        merged.smtp.message_size_max = old.smtp.message_size_max;
    }
    merged
}

/// Names of the settings that this node uses, and whose values in `new` are not in force.
pub(super) fn awaiting_restart(running: &Config, new: &Config) -> Vec<String> {
    let (live, others) = differences(running, new);
    let mut names = [live, others].concat();
    for table in SettingTable::all() {
        if names.iter().any(|name| name == table.name) {
            // The whole table was added or removed.
            names.retain(|name| !name.starts_with(&format!("{}.", table.name)));
        }
        for setting in &table.settings {
            if setting.must_agree.is_some_and(|scope| !scope.includes(new)) {
                names.retain(|name| *name != table.name_of(setting));
            }
        }
    }
    names.sort();
    names
}

/// Names of the changed settings, split into those that can be reloaded and those that cannot.
fn differences(old: &Config, new: &Config) -> (Vec<String>, Vec<String>) {
    // Only other nodes use the name.
    let alone = old.cluster.listen.is_empty() && new.cluster.listen.is_empty();
    let (old, new) = (flat(old), flat(new));
    let names = old.iter().chain(&new).map(|(name, _)| name.clone());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.dedup();
    let value = |list: &[(String, Value)], name: &str| {
        list.iter().find(|(n, _)| n == name).map(|(_, v)| v.clone())
    };
    names.retain(|name| value(&old, name) != value(&new, name));
    names.retain(|name| !(alone && name.starts_with("cluster.") && name != "cluster.may_differ"));
    let live = TakesEffect::OnReload.setting_names();
    names.into_iter().partition(|name| live.contains(name))
}

/// Flattens the configuration into names and values, as in `smtp.recipients_max`.
fn flat(config: &Config) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    if let Ok(Value::Object(top)) = config.to_json() {
        for (name, value) in top {
            match value {
                Value::Object(table) => {
                    all.extend(
                        table.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)),
                    );
                }
                value => all.push((name, value)),
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::EXAMPLE;

    use super::*;

    fn config(text: &str) -> Config {
        let least = "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n";
        Config::parse(&format!("{least}{text}"), Path::new("/etc/x.toml")).unwrap()
    }

    #[test]
    fn says_what_differs() {
        let old = config("");
        assert_eq!(differences(&old, &old), (Vec::new(), Vec::new()));
        let new =
            config("[listen]\npop3 = []\n[smtp]\nrecipients_max = 500\n[log]\nlevel = \"debug\"\n");
        let (live, restart) = differences(&old, &new);
        assert_eq!(live, ["log.level", "smtp.recipients_max"]);
        assert_eq!(restart, ["listen.pop3"]);
    }

    #[test]
    fn restart_is_awaited_only_by_nodes_that_use_the_setting() {
        let (mut old, mut new) = (config(""), config("[imap]\ncomment = 'a'"));
        assert_eq!(awaiting_restart(&old, &new), ["imap.comment"]);
        old.roles = vec![mailrook_types::NodeRole::Store];
        new.roles.clone_from(&old.roles);
        assert_eq!(awaiting_restart(&old, &new), [""; 0]);
    }

    /// Settings that need a restart keep their values, and all others follow the file.
    #[test]
    fn only_what_is_live_comes_into_force() {
        let old = config("");
        let mut new = config(
            "[imap]\nhidden_capabilities = ['IDLE']\nsearch_visible_text = false\nshare_with_groups = true\n\
             [listen]\npop3 = []\n[smtp]\nhidden_extensions = ['DSN']\nmessage_size_max = \"1MB\"\nrecipients_max = 500\n\
             messages_per_connection_max = 5\nbare_newlines = \"normalise\"\nclient_messages_per_minute = 5\n\
             [[rewrite]]\nfrom = \"@a.test\"\nto = \"@b.test\"\n\
             [[smtp_client]]\npreset = 'gateway'\nnetworks = ['192.0.2.2']\n\
             [web]\nmail_host = \"mail.test\"\nmta_sts = \"off\"\ndirectory_lookup = false\n[login]\ntrusted = []\n[log]\nlevel = \"debug\"\n\
             [backup]\nto = \"s3://b\"\nrecipients = [\"age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq\"]\n\
             every = \"1h\"\nat = \"02:00\"\nkeep = \"1d\"\nkeep_daily = 2\nkeep_weekly = 3\nkeep_monthly = 4\nverify_every = \"1d\"\n\
             rate_max = \"1MB\"\ns3_endpoint = \"http://[::1]:1\"\ns3_region = \"r\"\ns3_access_key = \"a\"\ns3_secret_key_file = \"f\"\n\
             s3_virtual_hosted = true\ns3_ca_file = \"c\"\n\
             [cold]\nto = 's3://c'\nafter = '1s'\ndelete_after = '1s'\ns3_endpoint = 'http://[::1]:1'\ns3_region = 'r'\n\
             s3_access_key = 'a'\ns3_secret_key_file = 'f'\ns3_virtual_hosted = true\ns3_ca_file = 'c'\n",
        );
        let more = config(
            "[filter]\nenabled = false\nspam_threshold = 6.0\nreject_threshold = 9.0\nforward_spam = true\n\
             dmarc = 'score'\nforwarders = ['a.test']\ngreylist = 'all'\ngreylist_delay = '1s'\ngreylist_retry_within = '2h'\n\
             greylist_keep = '1d'\nearly_talkers = 'score'\ngreeting_pause = '0s'\nham_delay = '0s'\n\
             [[filter.list]]\nzone = 'bl.test'\npoints = 1.0\n\
             [quota]\nfirst_warning_percent = 1\nsecond_warning_percent = 2\nwarning_text = 'x'\n\
             [sieve]\nscript_size_max = '1KiB'\nscripts_max = 1\nactions_max = 1\nredirects_max = 1\n\
             recipients_per_hour = 1\nremote_forwarding = false\ntime_zone = 'Asia/Tokyo'\n\
             [ldap]\nurls = ['ldaps://l.test']\npreset = 'openldap'\nbind_dn = 'cn=a'\nbind_password_file = 'p'\n\
             base_dn = 'dc=a'\nca_file = 'c'\ngroup_domain = 'g.test'\n",
        );
        (new.filter, new.sieve, new.ldap) = (more.filter, more.sieve, more.ldap);
        new.quota = more.quota;
        // A file cannot have it beside an access key.
        new.backup.s3_instance_role = true;
        new.cold.s3_instance_role = true;
        new.store.create = true;
        new.cluster.may_differ = vec!["hook".to_owned()];
        new.outgoing.wait_for_spf = false;
        new.hostname = mailrook_types::Domain::parse("other.test").unwrap();
        new.tls.certificate.clear();
        let (mut live, mut restart) = differences(&old, &new);
        assert_eq!(restart, ["hostname", "listen.pop3", "smtp.client_messages_per_minute"]);
        assert_eq!(live, TakesEffect::OnReload.setting_names());

        let merged = in_force(&old, &new, true);
        assert_eq!(differences(&old, &merged), (live.clone(), Vec::new()));
        assert_eq!(differences(&merged, &new), (Vec::new(), restart.clone()));

        // Certificates wait, too, if the listeners have no TLS yet, or need it.
        let merged = in_force(&old, &new, false);
        live.retain(|name| name != "tls.certificate");
        restart.push("tls.certificate".to_owned());
        assert_eq!(differences(&old, &merged), (live, Vec::new()));
        let (tls, others) = differences(&merged, &new);
        assert_eq!([others, tls].concat(), restart);
    }

    #[test]
    fn size_limit_is_reloaded_only_within_the_derived_pool() {
        let small = |size: &str| {
            config(&format!("[memory]\nbudget = '320MiB'\n[smtp]\nmessage_size_max = '{size}'"))
        };
        let old = small("50MB");
        assert_eq!(in_force(&old, &small("10MB"), true), small("10MB"));
        assert_eq!(in_force(&old, &small("150MB"), true), old);
    }

    /// Each key of the example is either reloadable, or marked "(restart)", by itself or by its
    /// table.
    #[test]
    fn the_example_says_what_needs_a_restart() {
        let live = TakesEffect::OnReload.setting_names();
        let (mut table, mut table_restarts) = (String::new(), false);
        let mut comment = String::new();
        let (mut seen, mut after_key) = (0, false);
        for line in EXAMPLE.lines() {
            if let Some(name) = line.trim_start_matches('#').strip_prefix('[') {
                table = name.trim_matches(|c| c == '[' || c == ']').to_owned();
                table_restarts = comment.contains("(restart)");
                comment.clear();
            } else if line.starts_with("# #") {
                after_key = true;
            } else if line.starts_with("# ") {
                // Consecutive keys share the comment before them.
                if std::mem::take(&mut after_key) {
                    comment.clear();
                }
                comment += line;
            } else if let Some((name, _)) =
                line.strip_prefix('#').and_then(|line| line.split_once(" = "))
            {
                let full = match table.as_str() {
                    "" => name.to_owned(),
                    "tls.certificate" => continue,
                    "rewrite" | "smtp_client" | "filter.list" => table.clone(),
                    table => format!("{table}.{name}"),
                };
                let restarts = table_restarts || comment.contains("(restart)");
                assert_ne!(live.contains(&full), restarts, "{full}: {comment}");
                seen += 1;
                after_key = true;
            } else {
                comment.clear();
            }
        }
        assert!(seen > 30, "{seen}");
        let names: Vec<String> = flat(&config("")).into_iter().map(|(name, _)| name).collect();
        for name in TakesEffect::OnCreation.setting_names() {
            assert!(names.contains(&name), "{name}");
        }
    }
}
