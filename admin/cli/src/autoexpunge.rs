//! `mailrook autoexpunge …`

use clap::{ArgGroup, Args, Subcommand};
use mailrook_admin_api::{AutoexpungeInfo, ExpiringMail, LimitSetting, Pages, QuotaRequest};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    confirm::confirm,
    output::{counted, human_bytes, table},
    quota::{for_each_account, parse_keyword},
    scope::Scope,
};

/// Subcommands of `mailrook autoexpunge`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set the age at which mail is deleted, and how long deleted mail is kept, for the site, a
    /// domain or an account
    #[command(
        after_help = "Examples:\n  mailrook autoexpunge set --trash 30d --junk 2w\n  mailrook autoexpunge set \
         --domain example.org --other 7y --dry-run\n  mailrook autoexpunge set --account \
         alice@example.org --trash never\n  mailrook autoexpunge set --keep-deleted 30d\n\nThe age \
         counts from the time at which a message was placed in the mailbox.\nWithout --domain or \
         --account, the ages apply to the whole site."
    )]
    Set(SetArguments),
    /// List the configured autoexpunge ages
    #[command(after_help = "Example:\n  mailrook autoexpunge list")]
    List,
}

/// Arguments of `mailrook autoexpunge set`.
#[derive(Debug, Args)]
#[command(group(
    ArgGroup::new("age").required(true).multiple(true).args(["trash", "junk", "other", "keep_deleted"])
))]
pub struct SetArguments {
    #[command(flatten)]
    scope: Scope,
    /// Delete mail in Trash after this time, such as 30d or 2w; "never"; or "default" to inherit
    /// the domain or site setting
    #[arg(long, value_name = "AGE", value_parser = parse_days)]
    trash: Option<LimitSetting>,
    /// Delete mail in Junk after this time, such as 30d or 2w; "never"; or "default" to inherit
    /// the domain or site setting
    #[arg(long, value_name = "AGE", value_parser = parse_days)]
    junk: Option<LimitSetting>,
    /// Delete mail in all other folders after this time, such as 7y; "never"; or "default" to
    /// inherit the domain or site setting
    #[arg(long, value_name = "AGE", value_parser = parse_days)]
    other: Option<LimitSetting>,
    /// Keep deleted mail for this time, such as 14d, so that it can be restored; "none"; or
    /// "default" to inherit the domain or site setting
    #[arg(long, value_name = "AGE", value_parser = parse_kept_days)]
    keep_deleted: Option<LimitSetting>,
    /// Show how much mail --other would delete, without changing anything
    #[arg(long, requires = "other")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List => {
            let settings = context.send(QuotaRequest::autoexpunge_list())?;
            context.output.print(&settings, || {
                let rows: Vec<_> = settings.iter().map(|of| describe(of).to_vec()).collect();
                let empty = "No mail expires, and no deleted mail is kept. Set an age: mailrook \
                             autoexpunge set --trash 30d";
                table(&["SET FOR", "TRASH", "JUNK", "OTHER", "KEEP DELETED"], &rows, empty)
            });
        }
        Command::Set(arguments) if arguments.dry_run => {
            let expiring = preview(&arguments, context)?;
            let text = || format!("{} Nothing was changed.", preview_text(expiring));
            context.output.print(&json!({"expiring": expiring}), text);
        }
        Command::Set(arguments) => set(arguments, context)?,
    }
    Ok(())
}

fn set(arguments: SetArguments, context: &Context) -> Result<(), CliError> {
    if !arguments.yes {
        confirm_deletion(&arguments, context)?;
    }
    let SetArguments { scope, trash, junk, other, keep_deleted, .. } = arguments;
    let call = QuotaRequest::autoexpunge_set(
        scope.domain,
        scope.account,
        trash,
        junk,
        other,
        keep_deleted,
    );
    let (setting, changed) = context.send(call)?;
    if keep_deleted.is_some() && setting.account.is_none() {
        let (first, mut has_missed) = (QuotaRequest::apply(setting.domain.clone(), None), false);
        let applied =
            for_each_account(context, first, |listed| has_missed |= listed.usage_error.is_some());
        if applied.is_err() || has_missed {
            context.output.warn("some accounts were not reached; they follow in the background");
        }
    }
    let [owner, trash, junk, other, kept] = describe(&setting);
    let unchanged = if changed { "" } else { "Nothing changed. " };
    context.output.print(&json!({"setting": setting, "changed": changed}), || {
        format!(
            "{unchanged}Autoexpunge for {owner}: Trash {trash}, Junk {junk}, other folders {other}. \
             Keep deleted mail: {kept}."
        )
    });
    Ok(())
}

/// Asks for confirmation before a change that can cause mail to be deleted.
fn confirm_deletion(arguments: &SetArguments, context: &Context) -> Result<(), CliError> {
    let effect = |(place, setting): (&str, Option<LimitSetting>)| match setting? {
        LimitSetting::Unlimited => None,
        LimitSetting::Inherited => Some(format!("{place} for longer than the default, if any")),
        LimitSetting::Value(days) => {
            Some(format!("{place} for more than {}", counted(days, "day", "days")))
        }
    };
    let SetArguments { trash, junk, other, keep_deleted, .. } = *arguments;
    let settings = [("in Trash", trash), ("in Junk", junk), ("in other folders", other)];
    let mut effects: Vec<String> = settings.into_iter().filter_map(effect).collect();
    if let Some(kept) = keep_deleted {
        let days = |kept| if let LimitSetting::Value(days) = kept { days } else { 0 };
        let current = context.send(QuotaRequest::autoexpunge_list())?;
        if current.iter().any(|of| days(of.keep_deleted_days) > days(kept)) {
            let all = || "kept after its deletion".to_owned();
            effects.push(effect(("kept", keep_deleted)).unwrap_or_else(all));
        }
    }
    if effects.is_empty() {
        return Ok(());
    }
    let amount = match other {
        None | Some(LimitSetting::Unlimited) => String::new(),
        Some(_) => preview_text(preview(arguments, context)?) + " ",
    };
    confirm(&format!(
        "{amount}For {}, permanently delete mail that has been {}, starting now?",
        owner(arguments.scope.domain.as_ref(), arguments.scope.account.as_ref()),
        effects.join(", or ")
    ))
}

/// Counts the mail that `--other` would expire.
fn preview(arguments: &SetArguments, context: &Context) -> Result<ExpiringMail, CliError> {
    let (domain, account) = (arguments.scope.domain.clone(), arguments.scope.account.clone());
    let other = arguments.other.unwrap_or(LimitSetting::Unlimited);
    let mut pages = Pages::new(QuotaRequest::autoexpunge_preview(domain, account, other, None));
    let mut total = ExpiringMail::default();
    while let Some(page) = context.next_page(&mut pages)? {
        total.messages += page.messages;
        total.bytes += page.bytes;
        total.accounts += page.accounts;
        total.uncounted_accounts += page.uncounted_accounts;
    }
    Ok(total)
}

fn preview_text(expiring: ExpiringMail) -> String {
    let uncounted = match expiring.uncounted_accounts {
        0 => String::new(),
        count => format!(" {} could not be counted.", counted(count, "account", "accounts")),
    };
    format!(
        "Outside Trash and Junk, {} (about {}) in {} would expire now.{uncounted}",
        counted(expiring.messages, "message", "messages"),
        human_bytes(expiring.bytes),
        counted(expiring.accounts, "account", "accounts")
    )
}

fn owner(domain: Option<&Domain>, account: Option<&Address>) -> String {
    match (account, domain) {
        (Some(account), _) => account.to_string(),
        (None, Some(domain)) => domain.to_string(),
        (None, None) => "the site".to_owned(),
    }
}

fn describe(setting: &AutoexpungeInfo) -> [String; 5] {
    let age = |setting| match setting {
        LimitSetting::Inherited => "default".to_owned(),
        LimitSetting::Unlimited => "never".to_owned(),
        LimitSetting::Value(days) => format!("after {}", counted(days, "day", "days")),
    };
    [
        owner(setting.domain.as_ref(), setting.account.as_ref()),
        age(setting.trash_days),
        age(setting.junk_days),
        age(setting.other_days),
        match setting.keep_deleted_days {
            LimitSetting::Value(days) => counted(days, "day", "days"),
            keyword => keyword.to_string(),
        },
    ]
}

/// Parses an age in days. Shorter units are refused, because `6m` may be meant as months.
fn parse_days(text: &str) -> Result<LimitSetting, String> {
    if let Some(setting) = parse_keyword(text) {
        return Ok(setting);
    }
    let wrong = || {
        "use days, weeks or years, such as 30d, 2w or 1y; \"never\" keeps mail, and \"default\" \
         follows the domain or site"
            .to_owned()
    };
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor = match unit.trim_start() {
        "" | "d" | "day" | "days" => 1,
        "w" | "week" | "weeks" => 7,
        "y" | "year" | "years" => 365,
        _ => return Err(wrong()),
    };
    let number = number.parse::<u32>().ok().filter(|number| *number > 0);
    let number = number.ok_or_else(wrong)?;
    Ok(LimitSetting::Value(u64::from(number) * factor))
}

/// Parses the time for which deleted mail is kept. Here "unlimited" must not pass for "none".
fn parse_kept_days(text: &str) -> Result<LimitSetting, String> {
    match (text.trim().to_ascii_lowercase().as_str(), parse_days(text)) {
        ("none" | "off" | "0" | "0d", _) => Ok(LimitSetting::Unlimited),
        (_, Ok(LimitSetting::Unlimited) | Err(_)) => Err(
            "use days, weeks or years, such as 14d; \"none\"; or \"default\". To keep deleted mail \
             without a limit, see `mailrook legal-hold`"
                .to_owned(),
        ),
        (_, parsed) => parsed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_mail_is_never_unlimited() {
        assert_eq!(parse_kept_days("None"), Ok(LimitSetting::Unlimited));
        assert_eq!(parse_kept_days("2w"), Ok(LimitSetting::Value(14)));
        assert_eq!(parse_kept_days("default"), Ok(LimitSetting::Inherited));
        for text in ["unlimited", "never", "forever"] {
            assert!(parse_kept_days(text).unwrap_err().contains("legal-hold"), "{text}");
        }
    }

    #[test]
    fn ages_are_whole_days() {
        for (text, days) in [("30d", 30), (" 30 Days", 30), ("2W", 14), ("7", 7)] {
            assert_eq!(parse_days(text), Ok(LimitSetting::Value(days)), "{text}");
        }
        assert_eq!(parse_days("Never"), Ok(LimitSetting::Unlimited));
        for text in ["", "0", "0d", "6m", "12h", "-1d", "1.5w", "d", "99999999999d"] {
            assert!(parse_days(text).is_err(), "{text}");
        }
    }
}
