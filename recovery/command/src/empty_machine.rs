//! Recovery of a lost site on a machine without a usable store.

use std::fs;

use mailrook_admin_cli::CliError;
use mailrook_transport::claimed_cluster;
use mailrook_types::Timestamp;

use crate::{Recover, site_backup::SiteBackup, summary::Summary};
use mailrook_restore::command::{
    backup::{check_unrivalled, refused},
    cluster::restore_site,
};

impl Recover<'_> {
    /// Restores the newest site. `damage` is the reason why an existing store does not open.
    pub(crate) fn restore_here(&self, damage: Option<String>) -> Result<(), CliError> {
        let mut summary = Summary::new(self);
        let found = match &damage {
            Some(cause) => format!("This server's store is damaged beyond repair: {cause}."),
            None => "This machine has no mail store.".to_owned(),
        };
        if self.arguments.start_afresh {
            return Err(refused(format!("{found} Start the server, and run this command again")));
        }
        if !self.named.is_empty() {
            return Err(refused(format!(
                "{found} Run this command on a node that is left. If none is, leave out --lost"
            )));
        }
        self.check_no_member_runs()?;
        let backup = SiteBackup::open(self, None)?;
        let (Some(site), Some(identity)) = (&backup.opened, &self.identity) else {
            return Err(refused(format!("{found} {}", backup.advice().trim_end_matches('.'))));
        };
        check_unrivalled(&site.target, &backup.sites)?;
        summary.say(&found);
        summary.announce_site(&backup);
        if self.arguments.dry_run {
            return summary.finish();
        }
        self.confirm(super::GO_AHEAD)?;
        if damage.is_some() {
            let store = &self.files.store;
            let aside = store.with_extension(format!("damaged-{}", Timestamp::now().0));
            fs::rename(store, &aside).map_err(refused)?;
            summary.say(&format!("The damaged store is now in {}.", aside.display()));
        }
        restore_site(self.context, &self.config, &site.target, identity)
    }

    /// Refuses to make a second site beside one that has merely lost this node.
    fn check_no_member_runs(&self) -> Result<(), CliError> {
        let cluster = &self.config.cluster;
        let addresses = cluster.seeds.iter().chain(&cluster.founders);
        let probes = addresses.map(|at| async move { claimed_cluster(at).await.ok().map(|_| at) });
        let answers = self.runtime.block_on(futures::future::join_all(probes));
        match answers.into_iter().flatten().next() {
            Some(address) => Err(refused(format!(
                "this machine has no mail store, but the node at {address} has one: run the \
                 command there"
            ))),
            None => Ok(()),
        }
    }
}
