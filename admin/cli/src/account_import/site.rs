//! Imports the addresses of a Postfix site, for `mailrook migrate aliases`.

use mailrook_admin_api::{DelegationRequest, ImportResult};
use mailrook_migrate_config::{Note, Site};

use super::{
    AccountFile, Entry, NO_LINE, Row, aliases, destination::Destination, directory::Directory,
    failed, finish, report,
};
use crate::{CliError, Context, alias};

/// Adds everything but the accounts, and prints the report. Fails if anything was left out.
pub(crate) fn import(site: &Site, dry_run: bool, context: &Context) -> Result<(), CliError> {
    let mut directory = aliases::fetch_directory(&[], alias::chosen(context)?, context)?;
    for grant in context.send(DelegationRequest::send_as_list(None))?.grants {
        let pair = (grant.address.to_lowercase(), grant.grantee.to_lowercase());
        directory.send_as.insert(pair);
    }
    let mut file = rows(site, &directory);
    let destination = Destination::open(dry_run, context)?;
    let stopped = aliases::import(&mut file.rows, directory, &destination, context);
    destination.warn_if_unchecked(context);
    // The rows that need attention come last, where they stay on the screen.
    file.rows.sort_by_key(|row| {
        [ImportResult::Failed, ImportResult::Skipped].map(|bad| report::result(row) == bad)
    });
    finish(&file, stopped, dry_run, context)
}

fn rows(site: &Site, directory: &Directory) -> AccountFile {
    let mut file = AccountFile::default();
    for domain in &site.domains {
        // Without its users, a new domain would reject the mail that local senders write to them.
        let lacks_users = !directory.domains.contains_key(domain)
            && (site.relayed.contains(domain)
                || site.mailboxes.iter().any(|one| one.domain == *domain));
        let reason = "first add this domain, and import its accounts or assign it to a back end";
        file.rows.push(Row {
            line: NO_LINE,
            entry: Entry::Domain { domain: domain.clone(), alias_of: None },
            outcome: lacks_users.then(|| failed(reason)),
        });
    }
    for (domain, primary) in site.alias_domains.clone() {
        let alias_of = Some(primary);
        file.push(NO_LINE, Entry::Domain { domain, alias_of });
    }
    for (address, targets) in site.aliases.clone() {
        let alias = Entry::Alias { address, targets, may_forward: true };
        file.push(NO_LINE, alias);
    }
    for (domain, target) in site.catch_alls.clone() {
        file.push(NO_LINE, Entry::CatchAll { domain, target });
    }
    for grant in site.send_as.clone() {
        let (address, grantee) = (grant.address, grant.grantee);
        file.push(NO_LINE, Entry::SendAs { address, grantee });
    }
    // If anybody could use any address, the members of an alias are those who have a reason to.
    for address in site.aliases.keys().filter(|_| !site.restricts_senders) {
        let members = site.resolve(address);
        let has_user = members.iter().any(|one| site.domains.contains(&one.domain));
        if members.len() > 1 && has_user && !directory.accounts.contains(address) {
            let (address, grantee) = (address.clone(), address.clone());
            file.push(NO_LINE, Entry::SendAs { address, grantee });
        }
    }
    let reason = |note: &Note| format!("{} ({})", note.reason, note.location);
    for note in &site.skipped {
        file.skip(NO_LINE, &note.name, &reason(note));
    }
    file.rows.extend(site.left_out.iter().map(|note| Row {
        line: NO_LINE,
        entry: Entry::Other(Some(note.name.clone())),
        outcome: Some(failed(reason(note))),
    }));
    file
}
