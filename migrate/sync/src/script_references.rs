//! Check that the folders and scripts that a migrated Sieve script names will exist.

use mailrook_namespaces::ScriptNames;
use mailrook_sharing::guest_access::parse_shared_name;
use mailrook_sieve::{CompileOptions, compile, filing_targets};
use mailrook_store_api::StoreError;
use mailrook_types::Address;

use crate::{
    SyncItem, SyncReport, SyncStores,
    name_survey::added_folders,
    plan::{Plan, readable},
    scripts::{RemoteScripts, ScriptFolders},
};

/// Notes each folder and `include` of a script that does not resolve. Returns the owners of the
/// shared folders that it files into.
pub(crate) async fn check_script(
    stores: &SyncStores,
    plan: &Plan,
    scripts: &RemoteScripts,
    name: &str,
    report: &mut SyncReport,
) -> Result<Vec<Address>, StoreError> {
    let mut owners = Vec::new();
    let Some(Ok(text)) = scripts.texts.get(name) else {
        return Ok(owners);
    };
    let mut note = |reason: String| report.note(SyncItem::Script(name.to_owned()), reason);
    let (folders, added) = (ScriptFolders::new(plan), added_folders(plan));
    for (source, must_exist) in filing_targets(text) {
        let (asked, target) = (readable(&source), folders.local_name(&source));
        let is_copied = plan.folders.iter().any(|folder| folder.name == target);
        let problem = if is_copied || added.contains(&target) {
            continue;
        } else if !plan.is_personal(&source) && plan.naming.shared_name(&asked).is_none() {
            "is shared or public, and is not copied; see `mailrook namespace set --public`"
        } else if ScriptNames::before_variable(&asked).is_some() {
            if folders.rewrite(&source).is_some() {
                "is renamed, but the values of its variables are not"
            } else if may_compute_another_folder(plan, &folders, &asked) {
                "is computed, so it cannot be resolved, and may name another folder here; check the \
                 values of its variables, and see `mailrook namespace set`"
            } else {
                continue;
            }
        } else if let Some((owner, _)) = parse_shared_name(target.as_str()) {
            let record = stores.directory.account_by_address(&owner).await?;
            let is_known = record.is_some();
            owners.extend(record.map(|record| record.address));
            let mut listed = plan.naming.listed.iter();
            if !is_known {
                "belongs to a user without an account"
            } else if listed.any(|it| plan.naming.shared_name(it).as_ref() == Some(&target)) {
                continue;
            } else {
                "is not among the shared folders that the user sees"
            }
        } else if must_exist {
            "does not exist, so its mail goes to INBOX; create it, or add :create"
        } else {
            continue;
        };
        note(format!("the folder {asked:?} {problem}"));
    }
    let includes = match compile(text, &CompileOptions::default()) {
        Ok(script) => script.required_includes().to_vec(),
        // Storing the script reports the error.
        Err(_) => Vec::new(),
    };
    let mut global = Vec::new();
    if includes.iter().any(|(_, included)| included.global) {
        global = stores.sieve.shared_scripts(None).await?;
    }
    for (_, included) in includes {
        let name = included.name;
        if included.global && global.iter().all(|script| script.name != name) {
            note(format!(
                "it includes the global script {name:?}, which does not exist; store it with \
                 `mailrook sieve put --site`"
            ));
        } else if !included.global && !scripts.texts.contains_key(&name) {
            note(format!("it includes the script {name:?}, which does not exist"));
        }
    }
    Ok(owners)
}

/// True if a value of the variables in `name` could select another folder than on the old server.
fn may_compute_another_folder(plan: &Plan, folders: &ScriptFolders<'_>, name: &str) -> bool {
    // A name with two levels shows both the prefix and the separator.
    let sample = plan.naming.old.as_ref().map(|old| old.to_client("a/b"));
    let mut listed = plan.naming.listed.iter();
    // Here, a prefix that comes from a variable never selects a shared folder.
    let may_be_shared = ScriptNames::before_variable(name) == Some("")
        && listed.any(|it| !plan.is_personal(it.as_bytes()));
    may_be_shared
        || !plan.renamed.is_empty()
        || sample.is_some_and(|sample| folders.rewrite(sample.as_bytes()).is_some())
}
