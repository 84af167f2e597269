//! `mailrook quota …` and `mailrook account quota`

use clap::Subcommand;
use mailrook_admin_api::{
    AccountInfo, AccountWithUsage, AdminReply, AdminRequest, DefaultQuotaInfo, EffectiveLimit,
    EffectiveQuota, LimitSetting, QuotaReply, QuotaRequest, QuotaSource,
};
use mailrook_config::ByteSize;
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    account::one,
    names::parse_domain,
    output::{counted, human_bytes, table},
    unexpected_reply,
};

/// Subcommands of `mailrook quota`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set or show the default quota, used by accounts without their own quota
    #[command(
        after_help = "Examples:\n  mailrook quota default\n  mailrook quota default 5GB\n  mailrook quota \
         default --domain example.org 20GB --messages 500000\n  mailrook quota default --domain \
         example.org default\n\nAn account's own quota overrides its domain's default, which \
         overrides the site's."
    )]
    Default {
        /// Apply to this domain's default quota instead of the site's
        #[arg(long, value_parser = parse_domain)]
        domain: Option<Domain>,
        /// Storage quota, such as 5GB; "none" for no limit; "default" to inherit the site quota;
        /// unchanged if omitted
        #[arg(value_parser = parse_size)]
        size: Option<LimitSetting>,
        /// Maximum number of messages, "none" or "default"; unchanged if omitted
        #[arg(long, value_name = "N", value_parser = parse_count)]
        messages: Option<LimitSetting>,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let Command::Default {
        domain,
        size,
        messages,
    } = command;
    let request = match (size, messages) {
        (None, None) => QuotaRequest::DefaultList { domain },
        _ => QuotaRequest::DefaultSet {
            domain,
            bytes: size,
            messages,
        },
    };
    match ask(context, request)? {
        QuotaReply::Defaults(defaults) => {
            let row = |default: &DefaultQuotaInfo| describe(default).to_vec();
            let rows: Vec<_> = defaults.iter().map(row).collect();
            let text = || table(&["DEFAULT FOR", "SIZE", "MESSAGES"], &rows, "");
            context.output.print(&defaults, text);
            Ok(())
        }
        QuotaReply::DefaultSet { default, changed } => apply(context, &default, changed),
        other => Err(unexpected(other)),
    }
}

/// Applies a new default quota to the accounts, and reports the effect.
fn apply(context: &Context, default: &DefaultQuotaInfo, changed: bool) -> Result<(), CliError> {
    let level = match default.domain {
        Some(_) => QuotaSource::Domain,
        None => QuotaSource::Site,
    };
    let (mut following, mut over_quota, mut unreached) = (0, 0, 0);
    let request = |after| QuotaRequest::Apply {
        domain: default.domain.clone(),
        after,
    };
    let applied = for_each_account(context, request, |listed| {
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

/// Runs `mailrook account quota`.
pub(super) fn set_for_account(
    context: &Context,
    address: Address,
    size: Option<LimitSetting>,
    messages: Option<LimitSetting>,
) -> Result<(), CliError> {
    let show = AdminRequest::AccountShow {
        address: address.clone(),
    };
    let (before, _) = one(context.ask(&show)?)?;
    let stored = |setting: Option<LimitSetting>, current: EffectiveLimit| match setting {
        // A server of an older release has no defaults, and would take this for a limit.
        Some(LimitSetting::Unlimited) if before.effective_quota.is_none() => None,
        Some(setting) => setting.to_stored(),
        None if current.source != Some(QuotaSource::Account) => None,
        None => current.limit.or(LimitSetting::Unlimited.to_stored()),
    };
    let request = AdminRequest::AccountQuota {
        address,
        quota_bytes: stored(size, effective(&before).bytes),
        quota_messages: stored(messages, effective(&before).messages),
    };
    let (account, _) = one(context.ask(&request)?)?;
    let quota = effective(&account);
    let changed = quota != effective(&before);
    let result = json!({"account": &account, "changed": changed});
    context.output.print(&result, || {
        format!(
            "{}Quota of {}: size {}, messages {}.",
            if changed { "" } else { "Nothing changed. " },
            account.user,
            limit_text(quota.bytes, human_bytes),
            limit_text(quota.messages, |count| count.to_string())
        )
    });
    Ok(())
}

/// Returns the account's effective limits, or its own limits if the server did not report any.
pub(super) fn effective(account: &AccountInfo) -> EffectiveQuota {
    let own = |limit: Option<u64>| EffectiveLimit {
        limit,
        source: limit.map(|_| QuotaSource::Account),
    };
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
    request: impl Fn(Option<Address>) -> QuotaRequest,
    mut visit: impl FnMut(AccountWithUsage),
) -> Result<(), CliError> {
    let mut after = None;
    loop {
        match ask(context, request(after))? {
            QuotaReply::Usage { accounts, next } => {
                accounts.into_iter().for_each(&mut visit);
                after = next;
            }
            other => return Err(unexpected(other)),
        }
        if after.is_none() {
            return Ok(());
        }
    }
}

pub(super) fn ask(context: &Context, request: QuotaRequest) -> Result<QuotaReply, CliError> {
    match context.ask(&AdminRequest::Quota(request))? {
        AdminReply::Quota { quota_reply } => Ok(*quota_reply),
        other => Err(unexpected_reply(&other)),
    }
}

pub(super) fn unexpected(reply: QuotaReply) -> CliError {
    let quota_reply = Box::new(reply);
    unexpected_reply(&AdminReply::Quota { quota_reply })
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
