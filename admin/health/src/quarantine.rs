//! Reminder about old data in the quarantine directory. It is never deleted automatically, because
//! it may hold the last copy of a message, so each repair uses more disk space until an
//! administrator cleans up.

use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_cluster::quarantine_path;
use mailrook_types::{Domain, Timestamp};

/// Days that data may stay in quarantine before the reminder appears.
const REMINDER_AFTER_DAYS: u64 = 7;

/// Returns a finding if the quarantine of the store in `store_dir` has old entries.
pub fn forgotten_quarantine(host: &Domain, store_dir: &Path, now: Timestamp) -> Option<Finding> {
    let folder = quarantine_path(store_dir);
    let age_max = Duration::from_secs(REMINDER_AFTER_DAYS * 86_400);
    let entries = fs::read_dir(&folder).ok()?.flatten();
    // Renaming an entry into the quarantine set its ctime.
    let since = entries.filter_map(|entry| Some(entry.metadata().ok()?.ctime()));
    let oldest = Timestamp::from_secs(since.min()?);
    (now.saturating_since(oldest) > age_max).then(|| {
        let found = format!(
            "{} of {host} has held data for more than {REMINDER_AFTER_DAYS} days.",
            folder.display()
        );
        Finding::new(Severity::Warning, "node", host, found)
            .with_advice("A repair set this data aside. It takes disk space, and still contains mail that has \
             since been deleted. If no mail is missing, delete the subdirectories; otherwise move \
             them elsewhere.")
            .in_subsystem(Subsystem::Disk)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantined_data_is_reported_after_a_week() {
        let dir = tempfile::tempdir().unwrap();
        let host = Domain::parse("mail.example.test").unwrap();
        let after = |days: u64| {
            let now = Timestamp::now().saturating_add(Duration::from_secs(days * 86_400));
            forgotten_quarantine(&host, dir.path(), now)
        };
        fs::create_dir(dir.path().join("quarantine")).unwrap();
        assert!(after(8).is_none());
        fs::create_dir(dir.path().join("quarantine/group-1-1")).unwrap();
        assert!(after(6).is_none());
        assert!(after(8).unwrap().found.contains("more than 7 days"));
    }
}
