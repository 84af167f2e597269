//! Domain renames that have begun and are not complete.
//!
//! A directory setting lists the new names, so that `status` need not read all domains.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_store_api::{AccountDirectory, StoreError, meta::MetaCommand};
use mailrook_types::Domain;

use crate::request_handler::{AdminError, RequestHandler};

/// Directory setting that lists the new names of renamed domains, one per line. Each domain's
/// record says whether its rename is complete.
const SETTING: &str = "domain-renames";

/// Reports each incomplete rename, for `status`. Returns nothing if the directory is unreachable,
/// which is reported separately.
pub async fn unfinished_renames(directory: &dyn AccountDirectory) -> Vec<Finding> {
    let problem = |(old, new): &(Domain, Domain)| {
        let found = format!("The rename of {old} to {new} is still running, or was interrupted.");
        let advice =
            format!("If it was interrupted, complete it: mailrook domain rename {old} {new}");
        let finding = Finding::new(Severity::Warning, "domain", new, found);
        finding
            .with_advice(advice)
            .in_subsystem(Subsystem::Configuration)
    };
    let renames = renames(directory).await.unwrap_or_default();
    renames.iter().map(problem).collect()
}

impl RequestHandler {
    /// Records a domain's new name before a rename step, and drops the names of completed renames.
    pub(super) async fn record_rename(&self, to: &Domain) -> Result<(), AdminError> {
        let renames = renames(&*self.directory).await?;
        let mut names: Vec<&str> = renames.iter().map(|(_, new)| new.as_str()).collect();
        if names.contains(&to.as_str()) {
            return Ok(());
        }
        names.push(to.as_str());
        let put = MetaCommand::PutSetting {
            name: SETTING.to_owned(),
            value: Some(names.join("\n").into_bytes()),
        };
        self.change(put).await.map(drop)
    }
}

/// Lists the old and the new name of each incomplete rename.
async fn renames(directory: &dyn AccountDirectory) -> Result<Vec<(Domain, Domain)>, StoreError> {
    let lines = directory.setting(SETTING).await?.unwrap_or_default();
    let mut renames = Vec::new();
    for line in String::from_utf8_lossy(&lines).lines() {
        if let Ok(new) = Domain::parse(line)
            && let Some(record) = directory.domain_record(&new).await?
        {
            renames.extend(record.renaming_from.map(|old| (old, record.domain)));
        }
    }
    Ok(renames)
}
