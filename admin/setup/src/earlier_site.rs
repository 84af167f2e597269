//! Setup of a server whose backup location holds an earlier site, which it is probably to replace.

use std::{
    fmt::Write as _,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use mailrook_admin_api::{AdminClient, AdminRequest, BackupStatus, DnsRecord, zone_text};

use crate::{
    Setup,
    report::{SetupReport, is_address_record},
};

/// Longest wait for the server's search, which usually takes less than a second.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Setup<'_> {
    /// Records in the report whether the server waits for an earlier site to be restored. Returns
    /// false if that is not known yet.
    pub(crate) fn look_for_earlier_site(
        &self,
        client: &AdminClient,
        report: &mut SetupReport,
    ) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < SEARCH_WAIT_MAX {
            match self.runtime.block_on(client.send(AdminRequest::status())).map(|it| it.backup) {
                Err(_) | Ok(Some(BackupStatus { searching: true, .. })) => sleep(POLL_INTERVAL),
                Ok(Some(BackupStatus { awaits_recovery: true, to, .. })) => {
                    report.earlier_site = Some(to);
                    // The recovery replaces the domain's DKIM keys, and its other records exist.
                    report.records.retain(is_address_record);
                    return true;
                }
                Ok(_) => return true,
            }
        }
        false
    }
}

/// Returns the warning for a search that has not ended.
pub fn unanswered(program: &str) -> String {
    format!(
        "the backup location has not answered, so nothing is backed up yet. If it holds the backups \
         of an earlier site, do not publish these DNS records. While the server runs, `{program} \
         status` shows the cause"
    )
}

/// Tells the administrator to restore the site in `location`, or to give it up. `records` have this
/// machine's addresses, and `key` is the file with the secret key of new backups.
pub fn instructions(
    location: &str,
    program: &str,
    records: &[DnsRecord],
    key: Option<&Path>,
) -> String {
    let mut text = format!(
        "\n{location} holds the backups of an earlier site, so this server defers all mail and \
         logins.\nTo restore that site, give the file with its secret key:\n  {program} recover \
         --key FILE\nTo begin without that site, and then see the DNS records to publish:\n  \
         {program} recover --start-afresh\n  {program} setup\n"
    );
    if !records.is_empty() {
        let records = zone_text(records);
        let _ = write!(
            text,
            "\nIf you restore the site, keep its DNS records. Update only these, if they differ:\n\n{records}"
        );
    }
    if let Some(key) = key {
        let _ = write!(
            text,
            "\nThe secret key of new backups is in {}. Move it off the server, to two places.\nIf the \
             earlier site has another key, KEEP BOTH: this one does not open its backups.\n",
            key.display()
        );
    }
    text
}
