//! Preview of what a cutover changes in an account's folder names, rights and filing.

use mailrook_namespaces::NamespaceLayout;
use mailrook_sharing::guest_access::parse_shared_name;
use mailrook_sieve::{CompileOptions, compile};
use mailrook_store_api::shard::MailboxRef;
use mailrook_types::{AccountId, Address, MailboxName, SpecialUse};

use crate::{
    Finding, SyncError, SyncItem, SyncReport, SyncStores,
    acl::acl_differences,
    plan::{Plan, folder_item, readable},
    quota::survey_quota,
    remote::{Remote, imap},
    script_references::check_script,
    uidls::survey_uidls,
};

/// Result of [`AccountSync::survey_names`](crate::AccountSync::survey_names).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameSurvey {
    /// Differences that the user would notice.
    pub findings: Vec<Finding>,
    /// Owners of the shared and public folders that the user sees or files into, ascending.
    pub colleagues: Vec<Address>,
    /// Public folders that the user sees; for their owner, those that are copied.
    pub public_folders: Vec<String>,
    /// True if the public folders are copied with this account.
    pub owns_public_folders: bool,
}

pub(crate) async fn survey_names(
    remote: &mut Remote,
    stores: &SyncStores,
    account: AccountId,
) -> Result<NameSurvey, SyncError> {
    let plan = Plan::read(remote, &mut SyncReport::default()).await?;
    let (mut survey, mut report) = (NameSurvey::default(), SyncReport::default());
    if let Err(error) = plan.check_reserved_name() {
        report.note(SyncItem::FolderList, error);
    }
    compare_names(&plan, &mut report);
    for (item, reason) in &plan.renamed {
        report.note(item.clone(), reason);
    }
    survey_shared(&plan, stores, &mut survey, &mut report).await?;
    match remote.scripts().await {
        Ok(None) => {}
        Ok(Some(scripts)) => {
            for (name, text) in &scripts.texts {
                if let Ok(text) = text
                    && let Err(errors) = compile(text, &CompileOptions::default())
                    && let Some(error) = errors.0.first()
                {
                    let reason = format!("it cannot be copied: {error}");
                    report.note(SyncItem::Script(name.clone()), reason);
                }
                let owners = check_script(stores, &plan, &scripts, name, &mut report).await?;
                survey.colleagues.extend(owners);
            }
        }
        Err(fault) => report.note(SyncItem::Sieve, fault.into_reason()?),
    }
    let sources = plan.sources();
    let lists = imap!(remote, client => client.acls(&sources))?;
    for (source, list) in sources.iter().zip(lists) {
        let is_public = plan.naming.public_folder(source).is_some();
        let reasons = match list {
            Ok(entries) if entries.is_empty() && is_public => {
                vec![
                    "it is empty; grant access with `mailrook share add` after the cutover"
                        .to_owned(),
                ]
            }
            Ok(entries) => acl_differences(&entries),
            Err(error) => vec![format!("reading it needs the right `a`: {error}")],
        };
        for reason in reasons {
            report.note(SyncItem::Acl(readable(source)), reason);
        }
    }
    survey.colleagues.sort();
    survey.colleagues.dedup();
    // These block the cutover, so they have a report that other notes cannot fill.
    let mut obstacles = SyncReport::with_exceptions(&remote.exceptions);
    if let Some(problem) = survey_uidls(remote).await {
        obstacles.fail(SyncItem::Uidls, problem);
    }
    if let Some(problem) = survey_quota(remote, stores, account).await? {
        obstacles.fail(SyncItem::Quota, problem);
    }
    survey.findings = [report.notes, obstacles.failures].concat();
    Ok(survey)
}

/// Notes it if the user's folder list would change.
fn compare_names(plan: &Plan, report: &mut SyncReport) {
    let naming = &plan.naming;
    let Some(old) = &naming.old else { return };
    let client_name = |name: &str| match &naming.local {
        Some(view) => view.to_client(name),
        None => name.to_owned(),
    };
    let is_renamed = |source: &String| {
        (naming.shared_name(source)).is_some_and(|name| client_name(name.as_str()) != *source)
    };
    // A name with two levels shows both the prefix and the separator.
    if client_name("a/b") != old.to_client("a/b") || naming.listed.iter().any(is_renamed) {
        let command = set_command(&old.layout, old.public_owner.as_ref());
        let reason = format!("folder names will change; to keep them, run `{command}`");
        report.note(SyncItem::FolderList, reason);
    }
    let added: Vec<_> = added_folders(plan).iter().map(|name| client_name(name.as_str())).collect();
    if !added.is_empty() {
        let reason = format!("these default folders will be added: {}", added.join(", "));
        report.note(SyncItem::FolderList, reason);
    }
}

/// Returns the default folders of a new account that have no counterpart on the old server.
pub(crate) fn added_folders(plan: &Plan) -> Vec<MailboxName> {
    let added = SpecialUse::ALL.into_iter().filter_map(|(special_use, attribute)| {
        let name = MailboxName::parse(&attribute[1..]).ok()?;
        let mut folders = plan.folders.iter();
        let exists = folders.any(|it| it.special_use == Some(special_use) || it.name == name);
        (!exists).then_some(name)
    });
    added.collect()
}

fn set_command(layout: &NamespaceLayout, public_owner: Option<&Address>) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    let mut command = format!(
        "mailrook namespace set --separator {} --personal {} --other-users {}",
        quoted(&layout.separator.to_string()),
        quoted(&layout.personal),
        quoted(&layout.other_users_template()),
    );
    if layout.explicit_inbox {
        command += " --explicit-inbox";
    }
    if let Some(prefix) = &layout.public {
        let owner = public_owner.map_or_else(|| "ADDRESS".to_owned(), ToString::to_string);
        command += &format!(" --public {} --public-owner {owner}", quoted(prefix));
    }
    command
}

/// Finds the owner of each shared and public folder that the user sees.
async fn survey_shared(
    plan: &Plan,
    stores: &SyncStores,
    survey: &mut NameSurvey,
    report: &mut SyncReport,
) -> Result<(), SyncError> {
    let naming = &plan.naming;
    let Some(old) = &naming.old else {
        return Ok(());
    };
    survey.owns_public_folders = naming.owns_public_folders();
    for folder in &plan.folders {
        if naming.public_folder(&folder.source).is_some() {
            survey.public_folders.push(readable(&folder.source));
        }
    }
    let mut foreign: Vec<_> = plan
        .skipped
        .iter()
        .filter(|it| !plan.is_personal(it) && !naming.is_public_root(it))
        .collect();
    foreign.sort();
    for source in foreign {
        let text = readable(source);
        let name = naming.shared_name(&text);
        let is_public = !text.starts_with(&old.layout.other_users);
        if is_public && !survey.owns_public_folders {
            survey.public_folders.push(text);
        }
        let Some(name) = name else {
            let reason = "it will not be copied; see `mailrook namespace set --public`";
            report.note(folder_item(source), reason);
            continue;
        };
        let Some((owner, mailbox)) = parse_shared_name(name.as_str()) else {
            continue;
        };
        match stores.directory.account_by_address(&owner).await? {
            Some(record) => {
                if is_public
                    && record.home.is_here()
                    && let Ok(mailbox) = MailboxName::parse(mailbox)
                    && (stores.mailstore.status(record.id, MailboxRef::Name(mailbox)))
                        .await?
                        .is_none()
                {
                    let reason = format!(
                        "it will not be copied, because its owner {owner} is not at the back end"
                    );
                    report.note(folder_item(source), reason);
                }
                survey.colleagues.push(record.address);
            }
            None => report.note(folder_item(source), format!("its owner {owner} has no account")),
        }
        if is_public && owner.domain != old.user.domain {
            let reason =
                format!("rights of `anyone` to public folders will apply only in {}", owner.domain);
            report.note(SyncItem::FolderList, reason);
        }
    }
    Ok(())
}
