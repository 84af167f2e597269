//! `mailrook account list`

use std::cmp::Reverse;

use clap::Args;
use mailrook_admin_api::{AccountWithUsage, AdminRequest, QuotaRequest, QuotaSource};
use mailrook_types::Domain;

use super::{
    CliError, Context,
    account::passwords,
    output::{bound, counted, human_bytes, table},
    quota::{effective, for_each_account},
};

/// Arguments of `mailrook account list`.
#[derive(Debug, Args)]
pub struct ListArguments {
    /// Filter by domain
    #[arg(long, value_parser = Domain::parse)]
    domain: Option<Domain>,
    /// List only the accounts that have all these words in their name or address
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List only the N fullest accounts (default 20), by percentage of quota used, then by size
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "20", value_parser = clap::value_parser!(u32).range(1..))]
    fullest: Option<u32>,
}

/// Runs the command.
pub fn run(arguments: &ListArguments, context: &Context) -> Result<(), CliError> {
    let domain = arguments.domain.clone();
    let first = match arguments.search.clone() {
        Some(text) => AdminRequest::account_search(text, domain, None, None),
        None => QuotaRequest::usage(domain, None, None, None),
    };
    let mut accounts = Vec::new();
    for_each_account(context, first, |listed| accounts.push(listed))?;
    let mut errors = accounts.iter().filter_map(|of| of.usage_error.as_ref());
    if let Some(first) = errors.next() {
        let unknown = counted(errors.count() as u64 + 1, "account", "accounts");
        (context.output).warn(&format!("the usage of {unknown} is unknown: {first}"));
    }
    if let Some(count) = arguments.fullest {
        accounts.sort_by_key(|of| Reverse((of.used_percent, of.usage.as_ref().map(|u| u.bytes))));
        accounts.truncate(count as usize);
    }
    let empty = match &arguments.domain {
        _ if arguments.search.is_some() => "No account matches.".to_owned(),
        Some(domain) if accounts.is_empty() => why_empty(domain, context)?,
        _ => {
            "There are no accounts yet. Add one: mailrook account add alice@example.org".to_owned()
        }
    };
    context.output.print(&accounts, || {
        let mut heads = vec![
            "USER",
            "LOGIN",
            "PASSWORDS",
            "USED",
            "USE%",
            "QUOTA",
            "QUOTA FROM",
            "SHARD",
            "SINCE",
        ];
        let mut rows: Vec<_> = accounts.iter().map(row).collect();
        if accounts.iter().any(|listed| listed.account.home.is_some()) {
            heads.push("HOME");
            for (row, listed) in rows.iter_mut().zip(&accounts) {
                let home = listed.account.home.as_ref();
                row.push(home.map_or("here".to_owned(), ToString::to_string));
            }
        }
        if accounts.iter().any(|listed| listed.account.name.is_some()) {
            heads.push("NAME");
            for (row, listed) in rows.iter_mut().zip(&accounts) {
                row.push(listed.account.name.clone().unwrap_or_default());
            }
        }
        table(&heads, &rows, &empty)
    });
    Ok(())
}

fn why_empty(domain: &Domain, context: &Context) -> Result<String, CliError> {
    let mut known = super::domain::all(context)?.into_iter();
    Ok(match known.find(|info| info.domain == *domain).map(|info| info.alias_of) {
        None => super::domain::not_found_text(domain, context) + ".",
        Some(Some(primary)) => {
            format!("{domain} is an alias of {primary}, which has the accounts.")
        }
        Some(None) => format!("There are no accounts in {domain} yet."),
    })
}

fn row(listed: &AccountWithUsage) -> Vec<String> {
    let account = &listed.account;
    let quota = effective(account);
    let used = match listed.usage_error {
        Some(_) => "unknown".to_owned(),
        None => bound(listed.usage.as_ref().map(|usage| usage.bytes), human_bytes),
    };
    // Compares the used parts of both limits, without a division.
    let is_count_tighter = |bytes: u64, count: u64| {
        listed.usage.as_ref().is_some_and(|usage| {
            u128::from(usage.messages) * u128::from(bytes)
                > u128::from(usage.bytes) * u128::from(count)
        })
    };
    let (limit, source) = match (quota.bytes.limit, quota.messages.limit) {
        (bytes, Some(count)) if bytes.is_none_or(|bytes| is_count_tighter(bytes, count)) => {
            (counted(count, "message", "messages"), quota.messages.source)
        }
        (bytes, _) => (bound(bytes, human_bytes), quota.bytes.source),
    };
    let source = match source {
        Some(QuotaSource::Account) => "account",
        Some(QuotaSource::Domain) => "domain",
        Some(QuotaSource::Site) => "site",
        None => "-",
    };
    vec![
        account.user.to_string(),
        match (account.enabled, account.domain_suspended) {
            (false, _) => "no",
            (true, true) => "suspended",
            (true, false) => "yes",
        }
        .to_owned(),
        passwords(account),
        used,
        bound(listed.used_percent, |percent| format!("{percent}%")),
        limit,
        source.to_owned(),
        account.shard.to_string(),
        account.created.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_of_a_suspended_domain_is_marked() {
        let listed = serde_json::json!({"user": "a@a.test", "id": "1", "shard": 0, "enabled": true,
            "domain_suspended": true, "passwords": 1, "created": ""});
        assert_eq!(row(&serde_json::from_value(listed).unwrap())[1], "suspended");
    }
}
