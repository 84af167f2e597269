//! `mailrook restore deleted`

use std::collections::BTreeMap;

use clap::Args;
use mailrook_admin_api::{AdminRequest, DeletedFolder, DeletedMailSelection};
use mailrook_types::{Address, Timestamp};
use serde_json::json;

use super::{CliError, Context, counted, point_in_time::parse_past, table};

/// Arguments of `mailrook restore deleted`.
#[derive(Debug, Args)]
pub struct DeletedArguments {
    /// Address of the account
    #[arg(value_parser = Address::parse)]
    address: Address,
    /// Select only this mailbox and its children
    #[arg(long, value_name = "MAILBOX")]
    mailbox: Option<String>,
    /// Select only mail deleted since this time, such as "yesterday 14:00" or 2h
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    since: Option<Timestamp>,
    /// Select only mail deleted before this time
    #[arg(long, value_name = "TIME", value_parser = parse_past)]
    until: Option<Timestamp>,
    /// Count the mail without restoring it
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command.
///
/// # Errors
/// Fails if nothing is selected, or if missing mail is left unrestored.
pub fn run(arguments: DeletedArguments, context: &Context) -> Result<(), CliError> {
    let DeletedArguments { address, mailbox, since, until, dry_run } = arguments;
    let selection = DeletedMailSelection { address: address.clone(), mailbox, since, until };
    let (mut folders, mut cursor) = (BTreeMap::<String, DeletedFolder>::new(), None);
    let keep_days = loop {
        let page =
            context.send(AdminRequest::restore_deleted(selection.clone(), dry_run, cursor))?;
        for folder in page.folders {
            add(folders.entry(folder.name.clone()).or_default(), folder);
        }
        cursor = page.next;
        if cursor.is_none() {
            break page.keep_days;
        }
    };
    let folders = Vec::from_iter(folders.into_values());
    if folders.is_empty() {
        let why = match keep_days {
            0 => "keeps no deleted mail (see `mailrook autoexpunge set --keep-deleted`)".to_owned(),
            _ => format!(
                "has no such deleted mail from the last {} (mail is listed under its folder from \
                 before Trash: see --dry-run without other options)",
                counted(keep_days, "day", "days")
            ),
        };
        let text = format!("{address} {why}; `mailrook restore account` restores from a backup");
        return Err(CliError::Refused(text));
    }
    let report =
        json!({"user": address, "keep_days": keep_days, "dry_run": dry_run, "folders": folders});
    context.output.print(&report, || summary(&folders, dry_run));
    check_complete(&folders)
}

fn add(sum: &mut DeletedFolder, page: DeletedFolder) {
    *sum = DeletedFolder {
        name: page.name,
        restored: sum.restored + page.restored,
        present: sum.present + page.present,
        diverted: sum.diverted + page.diverted,
        over_quota: sum.over_quota + page.over_quota,
        failed: sum.failed + page.failed,
        failure: page.failure.or(sum.failure.take()),
    };
}

fn summary(folders: &[DeletedFolder], dry_run: bool) -> String {
    let row = |of: &DeletedFolder| {
        let counts = [of.restored, of.present, of.over_quota + of.failed];
        [vec![of.name.clone()], counts.map(|count| count.to_string()).to_vec()].concat()
    };
    let heads =
        ["MAILBOX", if dry_run { "TO RESTORE" } else { "RESTORED" }, "STILL THERE", "REFUSED"];
    let total = counted(folders.iter().map(|of| of.restored).sum::<u64>(), "message", "messages");
    let mut table = table(&heads, &Vec::from_iter(folders.iter().map(row)), "");
    table.extend(folders.iter().filter(|of| of.diverted > 0).map(|of| {
        let messages = counted(of.diverted, "message", "messages");
        format!("Since {} has gained readers, Recovered takes {messages}.\n", of.name)
    }));
    match dry_run {
        true => format!("{table}Run without --dry-run to restore {total}."),
        false => format!("{table}Restored {total}."),
    }
}

fn check_complete(folders: &[DeletedFolder]) -> Result<(), CliError> {
    let mut lines = Vec::new();
    for of in folders {
        for (count, why) in [
            (of.over_quota, "the quota is full; raise it with `mailrook quota set`, then repeat"),
            (of.failed, of.failure.as_deref().unwrap_or_default()),
        ] {
            let messages = counted(count, "message", "messages");
            lines.extend(
                (count > 0).then(|| format!("cannot restore {messages} to {}: {why}", of.name)),
            );
        }
    }
    if lines.is_empty() { Ok(()) } else { Err(CliError::Refused(lines.join("\n"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_restore_sums_its_pages_and_fails() {
        let page = DeletedFolder { name: "Work".to_owned(), restored: 2, ..Default::default() };
        let mut sum = DeletedFolder::default();
        add(&mut sum, DeletedFolder { present: 1, ..page.clone() });
        assert!(check_complete(std::slice::from_ref(&sum)).is_ok());
        add(&mut sum, DeletedFolder { over_quota: 3, ..page });
        let folders = [sum];
        assert!(summary(&folders, false).ends_with("Restored 4 messages."));
        let error = check_complete(&folders).unwrap_err().to_string();
        assert!(error.starts_with("cannot restore 3 messages to Work: the quota"), "{error}");
    }
}
