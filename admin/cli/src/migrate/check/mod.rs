//! `mailrook migrate check`: compares the old site with this cluster. Its only change is to defer
//! unknown recipients for as long as mail would bounce.

mod accounts;
mod addresses;
mod directory;
mod findings;
mod pop3;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use mailrook_admin_api::{
    AdminClient, AdminRequest, MIGRATION_PREVIEW_MAX, MigrationAccount, MigrationExceptions,
    ScriptOwner,
};
use mailrook_migrate_config::{HomeFiles, NoteKind, Site, Translation, translate};
use mailrook_types::Domain;

use self::{
    directory::Directory,
    findings::{Findings, Topic},
};
use super::selection::Selection;
use crate::{CliError, Context};

/// Arguments of `mailrook migrate check`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Directory with the old server's main.cf, such as a copy of /etc/postfix
    #[arg(long, value_name = "DIR")]
    postfix: Option<PathBuf>,
    /// Directory with the old server's dovecot.conf, such as a copy of /etc/dovecot
    #[arg(long, value_name = "DIR")]
    dovecot: Option<PathBuf>,
    #[command(flatten)]
    selection: Selection,
}

/// Runs `mailrook migrate check`.
pub(super) fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    let (postfix, dovecot) = (arguments.postfix.as_deref(), arguments.dovecot.as_deref());
    let old = translate(postfix, dovecot).map_err(CliError::Refused)?;
    let (selection, has_postfix) = (&arguments.selection, postfix.is_some());
    let mut findings =
        context.ask_all(|client| check(&old, has_postfix, selection, client, context))?;
    if postfix.is_none() {
        let text = "pass --postfix, or compare `mailrook alias list` with the old server";
        findings.add(Topic::NotChecked, "aliases, forwarding and send-as rights", text);
    }
    context.output.print(&findings.to_json(), || findings.to_report());
    if postfix.is_none() {
        let warning = "without --postfix, no address was checked, so mail may still bounce";
        context.output.warn(warning);
    }
    findings.result()
}

async fn check(
    old: &Translation,
    has_postfix: bool,
    selection: &Selection,
    client: AdminClient,
    context: &Context,
) -> Result<Findings, CliError> {
    let mut findings = Findings::default();
    let here = Directory::fetch(&client, &old.site).await?;
    addresses::compare(&old.site, &here, &mut findings);
    addresses::compare_system_users(&old.site.system_users(), &old.site, &here, &mut findings);
    if has_postfix {
        let domains = domains_to_mark(&old.site, &here, findings.has_bounces());
        let call = AdminRequest::apply_mark(domains, findings.has_bounces());
        if let Err(error) = client.send(call).await {
            context
                .output
                .warn(&format!("cannot change the deferral of unknown recipients: {error}"));
        }
    }
    check_settings(old, &client, &mut findings).await?;
    let backends = client.send(AdminRequest::backend_list()).await?;
    let has_pop3 = backends.iter().any(|backend| backend.pop3.is_some());
    // A remote server's configuration is unknown, so the defaults are assumed.
    let pop3_here = context.config().map(|it| it.pop3).unwrap_or_default();
    pop3::compare(&old.settings, has_pop3, &pop3_here, &mut findings);

    let account = |user| MigrationAccount {
        user,
        login: None,
        password: None,
        exceptions: MigrationExceptions::default(),
    };
    let selected = match selection.is_empty() {
        true => Vec::from_iter(here.at_backends.iter().cloned().map(account)),
        false => selection.accounts(&client, context.output).await?,
    };
    let mut users = BTreeSet::from_iter(selected.iter().map(|it| it.user.to_lowercase()));
    if selection.is_empty() {
        users.extend(old.site.mailboxes.iter().cloned());
    }
    report_homes(old.site.homes.search(&users), &mut findings);
    let mut checks = Vec::new();
    for batch in selected.chunks(MIGRATION_PREVIEW_MAX) {
        let call = AdminRequest::migration_check(batch.to_vec());
        checks.extend(client.send(call).await?);
    }
    accounts::summarize(&checks, &mut findings);
    Ok(findings)
}

/// Returns the domains whose deferral starts or ends. A passed check also covers the domains that
/// `backend add` has marked although they take no part in a migration.
fn domains_to_mark(old: &Site, here: &Directory, has_bounces: bool) -> Vec<Domain> {
    let mut domains = old.domains.clone();
    domains.extend(old.alias_domains.keys().cloned());
    if !has_bounces {
        let migrating = BTreeSet::from_iter(here.at_backends.iter().map(|user| &user.domain));
        domains.extend(here.domains.keys().filter(|it| !migrating.contains(it)).cloned());
    }
    Vec::from_iter(domains)
}

fn report_homes(found: HomeFiles, findings: &mut Findings) {
    for path in found.forwards {
        let text = "is not copied; replace it with `mailrook account forward set`";
        findings.add(Topic::Recipients, path.display(), text);
    }
    for path in found.scripts {
        let text = "is not copied, because it is a regular file; store it on the old server with \
                    `doveadm sieve put -u USER -a migrated < FILE`";
        findings.add(Topic::Folders, path.display(), text);
    }
    for user in found.unsearched {
        let text = "could not search the home directory for .forward and a regular .dovecot.sieve; \
                    pass --postfix and --dovecot where the homes are readable, or search them with find";
        findings.add(Topic::NotChecked, user, text);
    }
}

/// Reports Dovecot's site scripts that have no counterpart here, and the other untranslated settings.
async fn check_settings(
    old: &Translation,
    client: &AdminClient,
    findings: &mut Findings,
) -> Result<(), CliError> {
    let scripts = client.send(AdminRequest::sieve_list(ScriptOwner::Site)).await?;
    for note in &old.not_translated {
        let counterparts =
            [("sieve_before", "before"), ("sieve_after", "after"), ("sieve_default", "after")];
        match counterparts.into_iter().find(|(key, _)| note.name.contains(*key)) {
            Some((_, name)) if scripts.iter().any(|script| script.name == name) => {}
            Some((_, name)) => {
                let text = format!(
                    "stops running at the cutover; run `mailrook sieve put --site {name} FILE`"
                );
                findings.add(Topic::Folders, &note.name, text);
            }
            None if old.site.left_out.contains(note) || old.site.skipped.contains(note) => {}
            None if scripts.is_empty() && note.kind == NoteKind::SiteScript => {
                findings.add(Topic::Folders, &note.name, &note.reason);
            }
            None if note.kind == NoteKind::Generated => {}
            None => {
                let text = "not translated; `mailrook migrate config` says why";
                findings.add(Topic::NotChecked, &note.name, text);
            }
        }
    }
    Ok(())
}
