//! Forgotten data in the quarantine. Nothing deletes it, as it may hold the last replica of a message, so every repair
//! leaves the disk fuller until an administrator is told.

use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_types::{Domain, Timestamp};

/// Days that an administrator has to look into a repair before the reminder.
const REMINDER_AFTER_DAYS: u64 = 7;

/// Reminder of old entries in the quarantine of the store in `store_dir`.
pub(super) fn forgotten_quarantine(
    host: &Domain,
    store_dir: &Path,
    now: Timestamp,
) -> Option<Finding> {
    let folder = store_dir.join("quarantine");
    let age_max = Duration::from_secs(REMINDER_AFTER_DAYS * 86_400);
    let entries = fs::read_dir(&folder).ok()?.flatten();
    // The rename into the quarantine has set the change time.
    let since = entries.filter_map(|entry| Some(entry.metadata().ok()?.ctime()));
    let oldest = Timestamp::from_secs(since.min()?);
    (now.saturating_since(oldest) > age_max).then(|| {
        let found = format!(
            "{} of {host} has held data for more than {REMINDER_AFTER_DAYS} days.",
            folder.display()
        );
        Finding::new(Severity::Warning, "node", host, found)
            .with_advice("It was set aside by a repair, takes disk space, and still has mail that was deleted since. If no mail is missing, delete the folders in it; else move them elsewhere.")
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
