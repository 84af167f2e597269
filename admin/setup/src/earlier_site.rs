//! Setup of a server whose backup location holds an earlier site, which it is probably to replace.

use std::{
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use mailrook_admin_api::{AdminClient, AdminRequest, BackupStatus};

use crate::{Setup, report::SetupReport};

/// Longest wait for the server's search, which usually takes less than a second.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Setup<'_> {
    /// Records in the report whether the server waits for an earlier site to be restored.
    pub(crate) fn look_for_earlier_site(&self, client: &AdminClient, report: &mut SetupReport) {
        let begun = Instant::now();
        while begun.elapsed() < SEARCH_WAIT_MAX {
            match self.runtime.block_on(client.send(AdminRequest::status())).map(|it| it.backup) {
                Err(_) | Ok(Some(BackupStatus { searching: true, .. })) => sleep(POLL_INTERVAL),
                Ok(Some(BackupStatus { awaits_recovery: true, to, .. })) => {
                    report.earlier_site = Some(to);
                    // The recovery replaces the domain's DKIM keys, and its other records exist.
                    return report.records.retain(|record| ["A", "AAAA"].contains(&&*record.kind));
                }
                Ok(_) => return,
            }
        }
        self.output.warn(
            "the backup location has not answered. If it holds the backups of an earlier site, \
             publish no DNS records yet, and see `mailrook status`",
        );
    }
}

/// Tells the administrator to restore the site in `location`, or to give it up. `key` is the file
/// with the secret key of new backups.
pub fn instructions(location: &str, program: &str, key: Option<&Path>) -> String {
    let both = key.map(|key| {
        format!(
            "If {} is not that site's key, keep both: neither replaces the other.\n",
            key.display()
        )
    });
    format!(
        "\n{location} holds the backups of an earlier site, so this server defers all mail and \
         logins.\nTo restore that site, give the file with its secret key:\n  {program} recover \
         --key FILE\n{}To begin without that site, and then see the DNS records to publish:\n  \
         {program} recover --start-afresh\n  {program} setup\n",
        both.unwrap_or_default()
    )
}
