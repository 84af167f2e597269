//! Decides which of the stored site settings a node runs.
//!
//! The settings that changed together are accepted or refused together, because they may depend on
//! each other, like a server and its password. A refused change does not hold up later ones.

use std::{fs::File, io, path::Path};

use mailrook_admin_api::{Finding, SettingOverrideInfo, Severity, Subsystem};
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_admin_host::{NodeSettingsReport, NodeSettingsState};
use mailrook_config::{AgreementScope, Config, ConfigSource, SiteSettings};
use mailrook_net::{load_secret, trusted_roots};
use mailrook_oauth::TokenVerifier;
use mailrook_types::NodeRole;
use zeroize::Zeroizing;

/// A node's own settings, and what it has made of the stored ones.
#[derive(Clone)]
pub(super) struct AppliedSettings {
    /// File and environment as last loaded, so that a site change never reads a half-edited file.
    pub source: ConfigSource,
    /// Settings as last read from the directory.
    pub stored: StoredSettings,
    /// Stored values, but the former ones in place of refused changes.
    accepted: SiteSettings,
    /// Names of each refused change, with the reason; oldest first.
    pub refused: Vec<(Vec<String>, String)>,
    /// Accepted settings that apply at the next start.
    needs_restart: Vec<String>,
}

impl AppliedSettings {
    /// State of a node that starts with all of `stored`.
    pub fn new(source: ConfigSource, stored: StoredSettings) -> AppliedSettings {
        let (accepted, refused, needs_restart) = (stored.values.clone(), Vec::new(), Vec::new());
        AppliedSettings { source, stored, accepted, refused, needs_restart }
    }

    /// True if nothing is left to try.
    pub fn is_settled_at(&self, stored: &StoredSettings) -> bool {
        self.stored == *stored && self.refused.is_empty()
    }

    /// Applies what it can of `stored`. `apply` changes nothing if it fails, and otherwise returns
    /// the settings that need a restart.
    pub fn follow(
        &mut self,
        stored: StoredSettings,
        mut apply: impl FnMut(&Config) -> Result<Vec<String>, String>,
    ) {
        let latest = changed_names(&self.stored.values, &stored.values);
        let mut changes = Vec::from_iter(self.refused.drain(..).map(|(names, _)| names));
        changes.iter_mut().for_each(|names| names.retain(|name| !latest.contains(name)));
        changes.push(latest);
        changes.retain(|names| !names.is_empty());
        self.stored = stored;
        // One change may have corrected another.
        if changes.len() > 1 && self.accept(&changes.concat(), &mut apply).is_ok() {
            return;
        }
        for names in changes {
            if let Err(why) = self.accept(&names, &mut apply) {
                self.refused.push((names, why));
            }
        }
    }

    /// Replaces the file, with the refused changes if it makes them acceptable.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the file cannot be applied.
    pub fn reload(
        &mut self,
        source: ConfigSource,
        mut apply: impl FnMut(&Config) -> Result<Vec<String>, String>,
    ) -> Result<(), String> {
        let mut new = AppliedSettings { source, ..self.clone() };
        let refused = Vec::from_iter(self.refused.iter().flat_map(|(names, _)| names.clone()));
        match !refused.is_empty() && new.accept(&refused, &mut apply).is_ok() {
            true => new.refused.clear(),
            false => new.accept(&[], &mut apply)?,
        }
        *self = new;
        Ok(())
    }

    /// Returns the state that `candidate` would lead to, without the refusals that it leaves alone.
    pub fn preview(
        mut self,
        candidate: &SiteSettings,
        needs_restart: impl Fn(&Config) -> Vec<String>,
    ) -> AppliedSettings {
        let changed = changed_names(&self.stored.values, candidate);
        let stored = StoredSettings { values: candidate.clone(), ..self.stored };
        self.follow(stored, |new| Ok(needs_restart(new)));
        self.refused.retain(|(names, _)| names.iter().any(|name| changed.contains(name)));
        self.stored
            .values
            .retain(|name| SiteSettings::knows(name) || changed.iter().any(|it| it == name));
        self
    }

    /// Takes the stored values of `names`, all or none.
    fn accept(
        &mut self,
        names: &[String],
        apply: &mut dyn FnMut(&Config) -> Result<Vec<String>, String>,
    ) -> Result<(), String> {
        let is_named = |name: &str| names.iter().any(|named| named == name);
        let own = self.source.origins();
        let (mut values, mut new) = (self.accepted.clone(), self.stored.values.clone());
        values.retain(|name| !is_named(name));
        new.retain(is_named);
        values.merge(new.clone());
        let config = self
            .source
            .config(&values)
            .map_err(|problems| values.mask_text(&problems.to_string()))?;
        new.retain(|name| !own.contains_key(name));
        self.check_files(&new, &config)?;
        self.needs_restart = apply(&config)?;
        // `reload` itself reports the node's own settings.
        (self.needs_restart)
            .retain(|name| SiteSettings::names_under(name).is_ok() && !own.contains_key(name));
        self.accepted = values;
        Ok(())
    }

    /// Checks the files that this node needs, even if only after a restart.
    fn check_files(&self, values: &SiteSettings, config: &Config) -> Result<(), String> {
        for (key, path) in values.files() {
            let is_used = match key.split('.').next() {
                Some("ldap") => config.ldap.is_some(),
                Some("oauth") => config.oauth.is_some(),
                Some("cold") => AgreementScope::Mail.includes(config),
                _ => config.has_role(NodeRole::Front),
            };
            let path = self.source.path().with_file_name("").join(path);
            // Opening a pipe would block.
            let opened = path.metadata().and_then(|found| match found.is_file() {
                true => File::open(&path),
                false => Err(io::Error::other("not a regular file")),
            });
            if is_used {
                let shown = path.display();
                opened.map_err(|error| {
                    format!("{key}: the server's user cannot read {shown}: {error}")
                })?;
                check_content(&key, &path, config).map_err(|why| format!("{key}: {why}"))?;
            }
        }
        Ok(())
    }

    /// Returns the settings whose stored value is not in force, apart from overridden ones.
    pub fn unapplied(&self) -> Vec<String> {
        let refused = self.refused.iter().flat_map(|(names, _)| names.clone());
        let waiting = self.needs_restart.iter().flat_map(|name| SiteSettings::names_under(name));
        refused.chain(waiting.flatten()).chain(self.stored.values.unknown()).collect()
    }

    /// Returns the stored settings that the node sets itself.
    pub fn overrides(&self, config: &Config) -> Vec<SettingOverrideInfo> {
        let mut origins = self.source.origins();
        origins.retain(|name, _| self.stored.values.get(name).is_some());
        let overrides = origins.into_iter().map(|(name, origin)| SettingOverrideInfo {
            may_differ: config.cluster.may_differ.contains(&name),
            origin: origin.to_string(),
            name,
        });
        overrides.collect()
    }

    /// Summarises the state for the node that changed the settings.
    pub fn report(&self, config: &Config) -> NodeSettingsReport {
        let mut reasons = Vec::from_iter(self.refused.iter().map(|(_, why)| why.clone()));
        let unknown = self.stored.values.unknown().into_iter();
        reasons.extend(unknown.map(|name| format!("this version does not know {name}")));
        let state = match (reasons.is_empty(), self.needs_restart.is_empty()) {
            (false, _) => NodeSettingsState::Refused(reasons.join("; ")),
            (true, false) => NodeSettingsState::NeedsRestart(self.needs_restart.clone()),
            (true, true) => NodeSettingsState::Applied,
        };
        let (node, overrides) = (config.cluster.name.clone(), self.overrides(config));
        NodeSettingsReport { node, state, overrides }
    }

    /// Lists the ways in which the node departs from the stored settings.
    pub fn problems(&self, config: &Config) -> Vec<Finding> {
        let (node, mut problems) = (&config.cluster.name, Vec::new());
        let mut add = |names: &[String], verb: &str, rest: &str, advice: &str| {
            let noun = if names.len() == 1 { "setting" } else { "settings" };
            let found = format!("{node} {verb} the site {noun} {}{rest}.", names.join(", "));
            let finding = Finding::new(Severity::Warning, "node", node, found).with_advice(advice);
            problems.extend(
                (!names.is_empty()).then(|| finding.in_subsystem(Subsystem::Configuration)),
            );
        };
        for (names, why) in &self.refused {
            let advice = "The node keeps its old values and retries, but may fail to start. Remove \
                          the cause there, or change the value with `mailrook config set`.";
            add(names, "cannot apply", &format!(": {}", why.trim_end()), advice);
        }
        add(&self.needs_restart, "needs a restart to apply", "", "Restart one node at a time.");
        let advice = "Upgrade that node, or run `mailrook config unset` on one that is upgraded.";
        add(&self.stored.values.unknown(), "does not know", "", advice);
        let mut overrides = self.overrides(config);
        overrides.retain(|it| !it.may_differ);
        overrides.sort_by(|a, b| a.origin.cmp(&b.origin));
        for same in overrides.chunk_by(|a, b| a.origin == b.origin) {
            let names = Vec::from_iter(same.iter().map(|it| it.name.clone()));
            let advice = "Run `mailrook config adopt` as root on that node; remove a variable, and \
                          restart. List an intended difference in `cluster.may_differ`.";
            add(&names, "overrides", &format!(" in {}", same[0].origin), advice);
        }
        problems
    }

    /// Adds the way out to an error at startup that concerns a stored setting.
    pub fn explain(&self, error: String) -> String {
        let error = self.stored.values.mask_text(&error);
        let (own, files) = (self.source.origins(), self.stored.values.files());
        let is_valid_without = |name: &str| {
            let mut rest = self.stored.values.clone();
            rest.retain(|other| other != name);
            self.source.config(&rest).is_ok()
        };
        let is_invalid = !is_valid_without("");
        let names = self.stored.values.iter().map(|(name, _)| name).filter(|name| {
            let is_at_fault =
                |(key, path): &(String, String)| key.starts_with(name) && error.contains(path);
            let is_named = error.contains(name) || files.iter().any(is_at_fault);
            !own.contains_key(*name) && (is_named || (is_invalid && is_valid_without(name)))
        });
        match Vec::from_iter(names).join(", ") {
            names if names.is_empty() => error,
            names => format!(
                "{}\nThe cluster stores {names}. To start this node, override that in {}, or run \
                 `mailrook config set` on a running node",
                error.trim_end(),
                self.source.path().display()
            ),
        }
    }
}

/// Reads a setting's file as the next start will, so that no stored value can prevent that.
pub fn check_content(key: &str, path: &Path, config: &Config) -> Result<(), String> {
    match (key.rsplit('.').next(), &config.oauth) {
        (Some("ca_file" | "s3_ca_file"), _) => trusted_roots(Some(path)).map(drop),
        (Some("jwks_file"), Some(oauth)) => {
            TokenVerifier::new(oauth.clone()).map(drop).map_err(|error| error.to_string())
        }
        _ => (load_secret(path).map(|secret| drop(Zeroizing::new(secret))))
            .map_err(|error| format!("{}: {error}", path.display())),
    }
}

fn changed_names(old: &SiteSettings, new: &SiteSettings) -> Vec<String> {
    old.changes(new).into_iter().map(|change| change.name).collect()
}

#[cfg(test)]
mod tests {
    use mailrook_config::Environment;

    use super::*;

    const ROUTE: &str = "[[outgoing.route]]\ndomain = '*'\nhost = 'a.test'\nuser = 'u'\n\
                         password_file = 'secret'\n[sieve]\nscripts_max = 7\n";

    fn node(folder: &tempfile::TempDir, tables: &str) -> AppliedSettings {
        let text = format!(
            "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n\
             [cluster]\nname = 'n1'\n{tables}"
        );
        let path = folder.path().join("m.toml");
        let source = ConfigSource::new(&text, &path, &Environment::default());
        AppliedSettings::new(source, StoredSettings::default())
    }

    /// Returns the names of the accepted settings, and the problems.
    fn follow(node: &mut AppliedSettings, values: SiteSettings) -> (String, Vec<String>) {
        node.follow(StoredSettings { revision: 1, values }, |_| Ok(Vec::new()));
        let problems = node.problems(&node.source.config(&node.accepted).unwrap());
        let names = Vec::from_iter(node.accepted.iter().map(|(name, _)| name));
        (names.join(" "), problems.into_iter().map(|problem| problem.found).collect())
    }

    fn site(text: &str) -> SiteSettings {
        SiteSettings::parse_toml(text).unwrap()
    }

    #[test]
    fn refused_change_waits_as_a_whole_and_holds_up_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let mut node = node(&folder, "");
        let (accepted, problems) = follow(&mut node, site(ROUTE));
        assert_eq!(accepted, "");
        let refusal = "n1 cannot apply the site settings outgoing.route, sieve.scripts_max: \
                       outgoing.route.password_file: the server's user cannot read";
        assert!(problems[0].starts_with(refusal), "{problems:?}");

        let later = site(&format!("{ROUTE}[smtp]\nrecipients_max = 500"));
        assert_eq!(node.clone().preview(&later, |_| Vec::new()).refused, []);
        assert_eq!(follow(&mut node, later.clone()), ("smtp.recipients_max".to_owned(), problems));

        std::fs::write(folder.path().join("secret"), "\n").unwrap();
        assert!(follow(&mut node, later.clone()).1[0].contains("the file is empty"));

        std::fs::write(folder.path().join("secret"), "p").unwrap();
        let all = "outgoing.route sieve.scripts_max smtp.recipients_max".to_owned();
        assert_eq!(follow(&mut node, later), (all, Vec::new()));
    }

    #[test]
    fn overrides_and_unknown_settings_are_problems_unless_intended() {
        let folder = tempfile::tempdir().unwrap();
        let own = "may_differ = ['sieve.scripts_max']\n[sieve]\nscripts_max = 8\n\
                   [[outgoing.route]]\ndomain = '*'\nhost = 'b.test'\n[smtp]\nrecipients_max = 500";
        let mut values = site(ROUTE);
        values.merge(SiteSettings::from_iter([("smtp.future".to_owned(), "1".to_owned())]));
        let path = folder.path().display();
        assert_eq!(
            follow(&mut node(&folder, own), values).1,
            [
                "n1 does not know the site setting smtp.future.".to_owned(),
                format!("n1 overrides the site setting outgoing.route in {path}/m.toml."),
            ]
        );
    }
}
