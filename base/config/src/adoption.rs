//! Moves the site settings of a file to the cluster, for `mailrook config adopt`.

use std::{collections::BTreeSet, ops::Range};

use toml::de::{DeTable, DeValue};

use crate::{
    Config, ConfigSource, Environment, SiteSettingChange, SiteSettings, TableKind,
    reader::join_key,
    site::{table_kind, why_local},
};

/// Outcome of adopting a file.
#[derive(Debug)]
pub struct Adoption {
    /// Settings that the cluster does not have yet.
    pub added: SiteSettings,
    /// Settings for which the cluster (`old`) has another value than the file (`new`).
    pub conflicts: Vec<SiteSettingChange>,
    /// Site settings that stay in the file, each with the reason.
    pub kept: Vec<(String, String)>,
    /// Names of the settings that are commented out.
    pub removed: Vec<String>,
    /// New text of the file.
    pub text: String,
}

impl ConfigSource {
    /// Plans the adoption of the file by a cluster that stores `site`. Without conflicts, the node's
    /// effective configuration stays the same.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, or a line holds both site and node settings.
    pub fn adopt(&self, site: &SiteSettings) -> Result<Adoption, String> {
        let config = self.config(site).map_err(|problems| problems.to_string())?;
        let (mut own, mut kept) = (Vec::new(), Vec::new());
        for (name, value) in self.file_values() {
            let may_differ = config.cluster.may_differ.contains(&name);
            let intended = may_differ.then(|| "it is in cluster.may_differ".to_owned());
            let amended = self
                .environment
                .variables
                .iter()
                .find(|variable| variable.path.join(".").starts_with(&format!("{name}.")));
            let amended = amended.map(|variable| format!("{} completes it", variable.name));
            match intended.or(amended).or_else(|| why_local(&name, &value)) {
                _ if !SiteSettings::knows(&name) => {}
                Some(why) => kept.push((name, why)),
                None => own.push((name, value.to_string())),
            }
        }
        let own = SiteSettings::from_iter(own);
        let rest = ConfigSource { text: self.commented_out(&own), ..self.clone() };
        let mut expected = self.file_values();
        expected.retain(|(name, _)| own.get(name).is_none());
        if rest.file_values() != expected {
            return Err("an inline table holds both site settings and others: write it as a \
                        [table], with one key on each line"
                .to_owned());
        }
        // "50MB" and "50000000" are the same value.
        let mut adopted = site.clone();
        adopted.merge(own.clone());
        let mut conflicts = site.changes(&adopted);
        conflicts.retain(|change| {
            let Some(stored) = site.get(&change.name) else { return false };
            let mut other = adopted.clone();
            other.merge(SiteSettings::from_iter([(change.name.clone(), stored.to_owned())]));
            rest.file_config(&other) != rest.file_config(&adopted)
        });
        if conflicts.is_empty() && rest.config(&adopted).ok().as_ref() != Some(&config) {
            let why = "without its site settings, the file would configure this node differently: \
                       list those that the node needs in cluster.may_differ";
            return Err(why.to_owned());
        }
        let removed = own.iter().map(|(name, _)| name.to_owned()).collect();
        let mut added = own;
        added.retain(|name| site.get(name).is_none());
        Ok(Adoption { added, conflicts, kept, removed, text: rest.text })
    }

    /// Configuration in which no variable hides a site setting.
    fn file_config(&self, site: &SiteSettings) -> Option<Config> {
        let mut variables = self.environment.variables.clone();
        variables.retain(|variable| {
            let name = variable.path.join(".");
            !site.iter().any(|(set, _)| name.starts_with(set))
        });
        ConfigSource { environment: Environment { variables }, ..self.clone() }.config(site).ok()
    }

    fn commented_out(&self, settings: &SiteSettings) -> String {
        let (mut spans, document) = (Vec::new(), DeTable::parse_recoverable(&self.text).0);
        select(document.get_ref(), "", settings, &mut spans);
        let ends = Vec::from_iter(self.text.match_indices('\n').map(|(at, _)| at));
        let line = |at: usize| ends.partition_point(|end| *end < at);
        let lines = spans.iter().filter(|span| !span.is_empty());
        let lines =
            BTreeSet::from_iter(lines.flat_map(|span| line(span.start)..=line(span.end - 1)));
        let mut text = String::new();
        for (number, line) in self.text.split_inclusive('\n').enumerate() {
            text.extend([if lines.contains(&number) { "# adopted: " } else { "" }, line]);
        }
        text
    }
}

/// Collects the spans of `settings`, and the header of an optional table that they leave empty,
/// since that alone would turn its feature on. Returns true if nothing is left of the table.
fn select(
    table: &DeTable<'_>,
    path: &str,
    settings: &SiteSettings,
    spans: &mut Vec<Range<usize>>,
) -> bool {
    let mut is_emptied = true;
    for (key, value) in table {
        let name = join_key(path, key.get_ref());
        if settings.get(&name).is_some() {
            add_spans(value.get_ref(), spans);
            spans.push(value.span());
        } else if let DeValue::Table(inner) = value.get_ref()
            && select(inner, &name, settings, spans)
        {
            spans.extend((table_kind(&name) == Some(TableKind::Optional)).then(|| value.span()));
        } else {
            is_emptied = false;
        }
    }
    is_emptied
}

/// The span of a table is only its header.
fn add_spans(value: &DeValue<'_>, spans: &mut Vec<Range<usize>>) {
    let items = value.as_array().into_iter().flatten();
    for part in items.chain(value.as_table().into_iter().flat_map(|table| table.values())) {
        spans.push(part.span());
        add_spans(part.get_ref(), spans);
    }
}
