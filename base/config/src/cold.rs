//! Table `[cold]`: the cold tier for old attachments.

use std::path::Path;

use mailrook_types::NodeRole;
use serde::Serialize;

use super::{
    Config,
    declaration::settings,
    reader::TableReader,
    s3::{self, S3, settings_with_s3, target},
    value::{TimeSpan, span},
};

settings_with_s3! {
    s3(Mail, agree(Mail));
    /// Cold tier: old attachments other than text move to a bucket or a shared directory, once a
    /// backup holds them. Every node that stores mail or serves clients reads it.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct ColdConfig for Plain("cold") {
        /// Location of the tier: a directory that all nodes share, or `"s3://BUCKET/PREFIX"`.
        /// Requires `backup.to`, and must be apart from it. Without it, all mail stays local.
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<String>, target, reloadable, agree(Mail),
            example("s3://mail-cold/example.org");
        /// Time after its last write at which an attachment moves.
        after: TimeSpan = "30d", span("1s", "36500d"), reloadable, agree(Mail);
        /// Time for which an unused pack is kept. Make it longer than the age of any VM snapshot
        /// that may be restored.
        delete_after: TimeSpan = "7d", span("1s", "36500d"), reloadable, agree(Mail);
    }
}

/// Reports conflicts, any of which a site setting may resolve.
pub(super) fn check(config: &Config, section: &TableReader<'_, '_>) {
    let (cold, backup) = (&config.cold, &config.backup);
    for (line, text) in s3::conflicts(section, cold.to.as_deref(), cold.s3_instance_role) {
        section.reader.report_conflict(line, text);
    }
    let Some(to) = &cold.to else { return };
    let report = |text: String| section.reader.report_conflict(section.line_of("to"), text);
    if backup.to.is_none() && config.has_role(NodeRole::Store) && !config.cluster.witness {
        let why = "only attachments that a backup holds are moved; set up backups first";
        report(format!("cold.to requires backup.to on each store node: {why}"));
    }
    let is_same_service = !to.starts_with(S3) || cold.s3_endpoint == backup.s3_endpoint;
    let repository = backup.to.as_deref().filter(|_| is_same_service).map(Path::new);
    for (name, other) in [("backup.to", repository), ("data_dir", Some(config.data_dir.as_path()))]
    {
        if other.is_some_and(|other| other.starts_with(to) || Path::new(to).starts_with(other)) {
            report(format!(
                "cold.to must not equal, contain or lie within {name}; choose a separate \
                 directory, bucket or prefix"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        SiteSettings,
        testing::{assert_shown_whole, parse},
    };

    fn with_backup(backup: &str, cold: &str) -> String {
        let key = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq";
        format!("[backup]\nto = '{backup}'\nrecipients = ['{key}']\n[cold]\n{cold}\n")
    }

    #[test]
    fn cold_tier_must_be_apart_from_the_backup_and_the_data() {
        for (backup, cold, overlaps) in [
            ("/mnt/b", "to = '/mnt/b/'", Some("backup.to")),
            ("/mnt/b", "to = '/mnt/b/cold'", Some("backup.to")),
            ("/mnt/b", "to = '/mnt'", Some("backup.to")),
            ("/mnt/b", "to = '/mnt/b2'", None),
            ("/mnt/b", "to = '/var/lib/mailrook/cold'", Some("data_dir")),
            ("s3://m/b", "to = 's3://m'", Some("backup.to")),
            ("s3://m/b", "to = 's3://m/c'", None),
            ("s3://m/b", "to = 's3://m/b'\ns3_endpoint = 'https://other.test'", None),
        ] {
            match (parse(&with_backup(backup, cold)), overlaps) {
                (Ok(config), None) => assert_shown_whole(&config),
                (Err(error), Some(name)) if error.contains(&format!("within {name}")) => {}
                (parsed, _) => panic!("{backup}, {cold}: {:?}", parsed.err()),
            }
        }
    }

    #[test]
    fn cold_keys_are_site_settings_whose_errors_name_them() {
        for keys in [
            "s3_access_key = 'a'",
            "s3_instance_role = true\ns3_access_key = 'a'\ns3_secret_key_file = 'f'",
            "to = '/c'\ns3_endpoint = 'https://s3.test'",
        ] {
            let error = parse(&with_backup("/b", keys)).unwrap_err();
            assert!(error.contains("cold.s3_") && !error.contains("backup."), "{error}");
            // Only a node can tell whether its own settings resolve the conflict.
            SiteSettings::parse_toml(&format!("[cold]\n{keys}")).unwrap().check().unwrap();
        }
        assert!(parse("[cold]\nto = '/c'").unwrap_err().contains("requires backup.to"));
    }
}
