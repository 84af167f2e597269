//! Domain renames that have begun and are not complete.
//!
//! A directory setting lists the new names, so that `status` need not read all domains.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_store_api::{AccountDirectory, StoreError, StoreFuture};
use mailrook_types::Domain;

use crate::{
    request_handler::{AdminError, RequestHandler},
    unfinished_list::UnfinishedList,
};

/// Directory setting that lists the new names of renamed domains, one per line. Each domain's
/// record says whether its rename is complete.
pub(crate) const RENAMES: UnfinishedList =
    UnfinishedList { setting: "domain-renames", is_unfinished: is_renaming };

/// Reports each incomplete rename, for `status`. Returns nothing if the directory is unreachable,
/// which is reported separately.
pub async fn unfinished_renames(directory: &dyn AccountDirectory) -> Vec<Finding> {
    let problem = |(old, new): &(Domain, Domain)| {
        let found = format!("The rename of {old} to {new} is still running, or was interrupted.");
        let advice =
            format!("If it was interrupted, complete it: mailrook domain rename {old} {new}");
        let finding = Finding::new(Severity::Warning, "domain", new, found);
        finding.with_advice(advice).in_subsystem(Subsystem::Configuration)
    };
    let renames = renames(directory).await.unwrap_or_default();
    renames.iter().map(problem).collect()
}

impl RequestHandler {
    /// Records a domain's new name before and after a rename step, and drops the names of completed
    /// renames.
    pub(super) async fn record_rename(&self, to: &Domain) -> Result<(), AdminError> {
        Ok(RENAMES.record(&*self.directory, to.to_string()).await?)
    }
}

/// Lists the old and the new name of each incomplete rename.
async fn renames(directory: &dyn AccountDirectory) -> Result<Vec<(Domain, Domain)>, StoreError> {
    let mut renames = Vec::new();
    for name in RENAMES.names(directory).await? {
        renames.extend(rename_to(directory, &name).await?);
    }
    Ok(renames)
}

async fn rename_to(
    directory: &dyn AccountDirectory,
    name: &str,
) -> Result<Option<(Domain, Domain)>, StoreError> {
    let Ok(new) = Domain::parse(name) else {
        return Ok(None);
    };
    let record = directory.domain_record(&new).await?;
    Ok(record.and_then(|record| Some((record.renaming_from?, record.domain))))
}

fn is_renaming<'a>(directory: &'a dyn AccountDirectory, name: &'a str) -> StoreFuture<'a, bool> {
    Box::pin(async move { Ok(rename_to(directory, name).await?.is_some()) })
}
