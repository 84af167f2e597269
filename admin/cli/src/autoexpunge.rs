//! `mailrook autoexpunge …`

use clap::{ArgGroup, Args, Subcommand};
use mailrook_admin_api::{AutoexpungeInfo, LimitSetting, QuotaRequest};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    confirm::confirm,
    output::{counted, table},
    quota::parse_keyword,
    scope::Scope,
};

/// Subcommands of `mailrook autoexpunge`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set the age at which mail in Trash and Junk is deleted, for the site, a domain or an account
    #[command(
        after_help = "Examples:\n  mailrook autoexpunge set --trash 30d --junk 2w\n  mailrook autoexpunge set \
         --domain example.org --trash 90d --yes\n  mailrook autoexpunge set --account \
         alice@example.org --trash never\n\nThe age counts from the time at which a message was \
         placed in the mailbox.\nWithout --domain or --account, the ages apply to the whole site."
    )]
    Set(SetArguments),
    /// List the configured autoexpunge ages
    #[command(after_help = "Example:\n  mailrook autoexpunge list")]
    List,
}

/// Arguments of `mailrook autoexpunge set`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("age").required(true).multiple(true).args(["trash", "junk"])))]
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
                let empty = "No mail expires. Set an age: mailrook autoexpunge set --trash 30d";
                table(&["SET FOR", "TRASH", "JUNK"], &rows, empty)
            });
        }
        Command::Set(arguments) => {
            confirm_deletion(&arguments)?;
            let SetArguments { scope, trash, junk, .. } = arguments;
            let call = QuotaRequest::autoexpunge_set(scope.domain, scope.account, trash, junk);
            let (setting, changed) = context.send(call)?;
            let [owner, trash, junk] = describe(&setting);
            let unchanged = if changed { "" } else { "Nothing changed. " };
            let result = json!({"setting": setting, "changed": changed});
            context.output.print(&result, || {
                format!("{unchanged}Autoexpunge for {owner}: Trash {trash}, Junk {junk}.")
            });
        }
    }
    Ok(())
}

/// Asks for confirmation before a change that can cause mail to be deleted.
fn confirm_deletion(arguments: &SetArguments) -> Result<(), CliError> {
    let effect = |(mailbox, setting): (&str, Option<LimitSetting>)| match setting? {
        LimitSetting::Unlimited => None,
        LimitSetting::Inherited => {
            Some(format!("in {mailbox} for longer than the default, if any"))
        }
        LimitSetting::Value(days) => {
            let days = counted(days, "day", "days");
            Some(format!("in {mailbox} for more than {days}"))
        }
    };
    let settings = [("Trash", arguments.trash), ("Junk", arguments.junk)];
    let effects: Vec<String> = settings.into_iter().filter_map(effect).collect();
    if arguments.yes || effects.is_empty() {
        return Ok(());
    }
    confirm(&format!(
        "For {}, permanently delete mail that has been {}, starting now?",
        owner(arguments.scope.domain.as_ref(), arguments.scope.account.as_ref()),
        effects.join(", or ")
    ))
}

fn owner(domain: Option<&Domain>, account: Option<&Address>) -> String {
    match (account, domain) {
        (Some(account), _) => account.to_string(),
        (None, Some(domain)) => domain.to_string(),
        (None, None) => "the site".to_owned(),
    }
}

fn describe(setting: &AutoexpungeInfo) -> [String; 3] {
    let age = |setting| match setting {
        LimitSetting::Inherited => "default".to_owned(),
        LimitSetting::Unlimited => "never".to_owned(),
        LimitSetting::Value(days) => format!("after {}", counted(days, "day", "days")),
    };
    [
        owner(setting.domain.as_ref(), setting.account.as_ref()),
        age(setting.trash_days),
        age(setting.junk_days),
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

#[cfg(test)]
mod tests {
    use super::*;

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
