//! `mailrook quota …`

use clap::Subcommand;
use mailrook_admin_api::{
    AccountInfo, AccountWithUsage, AdminCall, AdminRequest, DefaultQuotaInfo, EffectiveLimit,
    EffectiveQuota, LimitSetting, Pages, QuotaRequest, QuotaSource,
};
use mailrook_config::ByteSize;
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context, domain,
    output::{counted, human_bytes, table},
    scope::{RequiredScope, Scope},
};

/// Subcommands of `mailrook quota`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set an account's quota, or the default quota of a domain or the site
    #[command(
        after_help = "Examples:\n  mailrook quota set --account alice@example.org 5GB\n  mailrook quota set \
         --domain example.org 20GB --messages 500000\n  mailrook quota set --site 5GB\n  mailrook \
         quota set --account alice@example.org default\n\nAn account's own quota overrides its \
         domain's default, which overrides the site's."
    )]
    Set {
        #[command(flatten)]
        scope: RequiredScope,
        /// Storage quota, such as 5GB; "none" for no limit; "default" to inherit the domain or
        /// site quota; unchanged if omitted
        #[arg(required_unless_present = "messages", value_parser = parse_size)]
        size: Option<LimitSetting>,
        /// Maximum number of messages, "none" or "default"; unchanged if omitted
        #[arg(long, value_name = "N", value_parser = parse_count)]
        messages: Option<LimitSetting>,
    },
    /// Show an account's quota, or the default quotas
    #[command(
        after_help = "Examples:\n  mailrook quota show\n  mailrook quota show --domain example.org\n  mailrook \
         quota show --account alice@example.org\n\n`mailrook account list --fullest` lists the \
         accounts that are closest to their quota."
    )]
    Show(Scope),
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Show(scope) => match scope.account {
            Some(address) => show_for_account(context, address),
            None => list_defaults(context, scope.domain),
        },
        Command::Set { scope: RequiredScope { scope }, size, messages } => {
            if let Some(address) = scope.account {
                return set_for_account(context, address, size, messages);
            }
            let (default, changed) =
                context.send(QuotaRequest::default_set(scope.domain, size, messages))?;
            apply(context, &default, changed)
        }
    }
}

fn list_defaults(context: &Context, only: Option<Domain>) -> Result<(), CliError> {
    let primary = only.as_ref().and_then(|name| domain::primary_of(name, context));
    let defaults = context.send(QuotaRequest::default_list(primary.or_else(|| only.clone())))?;
    let row = |default: &DefaultQuotaInfo| describe(default).to_vec();
    let rows: Vec<_> = defaults.iter().map(row).collect();
    let text = || table(&["DEFAULT FOR", "SIZE", "MESSAGES"], &rows, "");
    context.output.print(&under_name(defaults.clone(), only.as_ref()), text);
    Ok(())
}

/// Lists a primary domain's default under the alias domain that was asked for. Scripts rely on the
/// list having no domain but the one that they name.
fn under_name(mut defaults: Vec<DefaultQuotaInfo>, name: Option<&Domain>) -> Vec<DefaultQuotaInfo> {
    for default in &mut defaults {
        if let (Some(listed), Some(name)) = (&mut default.domain, name) {
            listed.clone_from(name);
        }
    }
    defaults
}

/// Applies a new default quota to the accounts, and reports the effect.
fn apply(context: &Context, default: &DefaultQuotaInfo, changed: bool) -> Result<(), CliError> {
    let level = match default.domain {
        Some(_) => QuotaSource::Domain,
        None => QuotaSource::Site,
    };
    let (mut following, mut over_quota, mut unreached) = (0, 0, 0);
    let first = QuotaRequest::apply(default.domain.clone(), None);
    let applied = for_each_account(context, first, |listed| {
        let quota = effective(&listed.account);
        following += u64::from([quota.bytes.source, quota.messages.source].contains(&Some(level)));
        over_quota += u64::from(listed.used_percent.is_some_and(|percent| percent >= 100));
        unreached += u64::from(listed.usage_error.is_some());
    });
    applied.map_err(|error| {
        CliError::Unreachable(format!(
            "the default is set, but is applied to the remaining accounts only in the background: \
             {error}"
        ))
    })?;
    if unreached > 0 {
        context.output.warn(&format!(
            "{} could not be reached or counted; the default is applied in the background",
            counted(unreached, "account", "accounts")
        ));
    }
    let result = json!({
        "default": default,
        "changed": changed,
        "accounts": following,
        "over_quota": over_quota,
        "unreached": unreached,
    });
    context.output.print(&result, || {
        let [owner, size, messages] = describe(default);
        let unchanged = if changed { "" } else { "Nothing changed. " };
        let mut text =
            format!("{unchanged}Default quota for {owner}: size {size}, messages {messages}.\n");
        if following > 0 {
            let accounts = counted(following, "account", "accounts");
            text += &format!("It applies to {accounts}. ");
        }
        match over_quota {
            0 if unreached > 0 => text + "None of the accounts that were reached is over quota.",
            0 => text + "No account is over quota.",
            _ => format!(
                "{text}{} over quota, and cannot receive mail: see `mailrook account list --fullest`.",
                counted(over_quota, "account is", "accounts are")
            ),
        }
    });
    Ok(())
}

fn describe(default: &DefaultQuotaInfo) -> [String; 3] {
    let value = |setting, show: fn(u64) -> String| match setting {
        LimitSetting::Inherited => "as for the site".to_owned(),
        LimitSetting::Unlimited => "unlimited".to_owned(),
        LimitSetting::Value(value) => show(value),
    };
    [
        (default.domain.as_ref()).map_or("the site".to_owned(), Domain::to_string),
        value(default.bytes, human_bytes),
        value(default.messages, |count| count.to_string()),
    ]
}

fn show_for_account(context: &Context, address: Address) -> Result<(), CliError> {
    let (account, usage, _) = context.send(AdminRequest::account_show(address))?;
    let result = json!({"account": &account, "usage": usage});
    context.output.print(&result, || match &usage {
        Some(usage) => format!(
            "{}\nUsed: {} in {}.{}",
            account_quota_text(&account),
            human_bytes(usage.bytes),
            counted(usage.messages, "message", "messages"),
            (usage.kept_bytes)
                .map_or_else(String::new, |bytes| format!("\nKept mail: {}.", human_bytes(bytes)))
        ),
        None => account_quota_text(&account),
    });
    Ok(())
}

fn account_quota_text(account: &AccountInfo) -> String {
    let quota = effective(account);
    format!(
        "Quota of {}: size {}, messages {}.",
        account.user,
        limit_text(quota.bytes, human_bytes),
        limit_text(quota.messages, |count| count.to_string())
    )
}

fn set_for_account(
    context: &Context,
    address: Address,
    size: Option<LimitSetting>,
    messages: Option<LimitSetting>,
) -> Result<(), CliError> {
    let (before, ..) = context.send(AdminRequest::account_show(address.clone()))?;
    let [quota_bytes, quota_messages] = [size, messages].map(|it| it.map(LimitSetting::to_stored));
    let account =
        context.send(AdminRequest::account_quota(address, quota_bytes, quota_messages))?;
    let changed = effective(&account) != effective(&before);
    let result = json!({"account": &account, "changed": changed});
    context.output.print(&result, || {
        let unchanged = if changed { "" } else { "Nothing changed. " };
        format!("{unchanged}{}", account_quota_text(&account))
    });
    Ok(())
}

/// Returns the account's effective limits, or its own limits if the server did not report any.
pub(super) fn effective(account: &AccountInfo) -> EffectiveQuota {
    let own =
        |limit: Option<u64>| EffectiveLimit { limit, source: limit.map(|_| QuotaSource::Account) };
    account.effective_quota.unwrap_or(EffectiveQuota {
        bytes: own(account.quota_bytes),
        messages: own(account.quota_messages),
    })
}

/// Formats a limit, and names the default that it comes from: `5.0 GB (site default)`.
fn limit_text(limit: EffectiveLimit, show: fn(u64) -> String) -> String {
    let value = limit.limit.map_or("unlimited".to_owned(), show);
    match limit.source {
        Some(QuotaSource::Domain) => format!("{value} (domain default)"),
        Some(QuotaSource::Site) => format!("{value} (site default)"),
        Some(QuotaSource::Account) | None => value,
    }
}

/// Formats a limit with its origin for `account show`; `-` if it is set nowhere.
pub(super) fn limit_with_source(limit: EffectiveLimit, show: fn(u64) -> String) -> String {
    match limit.source {
        None => "-".to_owned(),
        Some(QuotaSource::Account) => format!("{} (set for the account)", limit_text(limit, show)),
        Some(_) => limit_text(limit, show),
    }
}

/// Fetches all accounts with their usage, one page at a time.
pub(super) fn for_each_account(
    context: &Context,
    first: AdminCall<(Vec<AccountWithUsage>, Option<Address>)>,
    mut visit: impl FnMut(AccountWithUsage),
) -> Result<(), CliError> {
    let mut pages = Pages::new(first);
    while let Some((accounts, _)) = context.next_page(&mut pages)? {
        accounts.into_iter().for_each(&mut visit);
    }
    Ok(())
}

/// Parses the keywords that mean "no limit" or "inherit the default".
pub(super) fn parse_keyword(text: &str) -> Option<LimitSetting> {
    match text.trim().to_ascii_lowercase().as_str() {
        "none" | "unlimited" | "never" | "off" => Some(LimitSetting::Unlimited),
        "default" | "inherit" => Some(LimitSetting::Inherited),
        _ => None,
    }
}

pub(super) fn parse_size(text: &str) -> Result<LimitSetting, String> {
    if let Some(setting) = parse_keyword(text) {
        return Ok(setting);
    }
    let size = ByteSize::parse(text).map_err(|why| format!("{why}; \"none\" removes the limit"))?;
    Ok(LimitSetting::Value(size.0))
}

pub(super) fn parse_count(text: &str) -> Result<LimitSetting, String> {
    let count = || text.trim().parse().ok().map(LimitSetting::Value);
    let wrong = || "use a number such as 100000, \"none\" or \"default\"".to_owned();
    parse_keyword(text).or_else(count).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_listed_under_the_alias_domain() {
        let defaults = |domain: &str| {
            json!([{"domain": null, "bytes": 1, "messages": 2},
                   {"domain": domain, "bytes": 3, "messages": 4}])
        };
        let listed = serde_json::from_value(defaults("a.test")).unwrap();
        let alias = Domain::parse("b.test").unwrap();
        assert_eq!(json!(under_name(listed, Some(&alias))), defaults("b.test"));
    }
}
