//! `mailrook sieve test`: runs a script on a message, without a server or a configuration.

mod account;
mod effects;
mod files;
mod report;
mod spam;

use std::path::{Path, PathBuf};

use clap::Args;
use mailrook_config::NamedTimeZone;
use mailrook_sieve::{ChainEntry, Envelope, Facts, Input, Message, Need, Outcome, Run, Script, Tz};
use mailrook_sieve_mail::{SenderTrust, Trigger};
use mailrook_types::{Address, MailboxName, RecipientDelimiters, ReversePath, Timestamp};

use self::{
    account::AssumedAccount,
    report::{Phase, Problem, Report},
    spam::SpamStatus,
};
use crate::{CliError, Output};

/// Arguments of `mailrook sieve test`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  mailrook sieve test rules.sieve message.eml --sender bob@example.net --account \
     alice@example.org\n  mailrook sieve test away.sieve message.eml --sender bob@example.net --account \
     alice@example.org --now 2026-12-24 --out sent\n\nNeeds no server and no configuration, and \
     sends nothing. Exits with status 1 if the script does not compile, or fails.\n\nThe \
     spam verdict and `spamtest` come from the message's header, as Mailrook writes it:\n  \
     X-Spam-Status: Yes, score=6.3 required=5.0"
)]
pub struct Arguments {
    /// Sieve script
    script: PathBuf,
    /// Message file, or - for standard input
    message: PathBuf,
    /// Envelope sender; <> for a bounce
    #[arg(long = "sender", value_name = "ADDRESS", value_parser = parse_sender)]
    from: ReversePath,
    /// Address of the account that owns the script
    #[arg(long = "account", value_name = "ADDRESS", value_parser = parse_address)]
    to: Address,
    /// Envelope recipient, if it was an alias or a subaddress
    #[arg(long = "recipient", value_name = "ADDRESS", value_parser = parse_address)]
    original_to: Option<Address>,
    /// Recipient delimiters, as shown by `mailrook domain delimiter`
    #[arg(long, value_name = "CHARACTERS", default_value = "+", value_parser = RecipientDelimiters::parse)]
    delimiter: RecipientDelimiters,
    /// Mailbox that exists besides INBOX, Archive, Drafts, Junk, Sent and Trash (repeatable)
    #[arg(long, value_name = "NAME", value_parser = MailboxName::parse)]
    mailbox: Vec<MailboxName>,
    /// Directory of included scripts [default: the script's directory]
    #[arg(long, value_name = "DIR")]
    scripts: Option<PathBuf>,
    /// Time of delivery: 2026-12-24, "2026-12-24 14:00" (in --time-zone) or 2026-12-24T14:00:00+01:00
    #[arg(long, value_name = "TIME")]
    now: Option<String>,
    /// Time zone of the date tests, as in the setting `sieve.time_zone`
    #[arg(long, value_name = "ZONE", default_value = "UTC", value_parser = mailrook_config::parse_time_zone)]
    time_zone: NamedTimeZone,
    /// Write the messages that would be stored or sent to this directory
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl Arguments {
    /// Directory of included scripts.
    fn script_directory(&self) -> &Path {
        self.scripts.as_deref().or(self.script.parent()).unwrap_or(Path::new("."))
    }
}

/// Runs the command. The report is printed even if the test fails.
pub fn run(arguments: &Arguments, output: &Output) -> Result<(), CliError> {
    let now = match &arguments.now {
        Some(text) => parse_time(text, &arguments.time_zone.rules()).map_err(CliError::Usage)?,
        None => Timestamp::now(),
    };
    let mut report = Report::default();
    let result = test(arguments, now, &mut report);
    if let Err((phase, errors)) = result {
        report.fail(phase, errors);
    }
    output.print(&report, || report.text());
    report.error.map(CliError::Refused).map_or(Ok(()), Err)
}

fn test(
    arguments: &Arguments,
    now: Timestamp,
    report: &mut Report,
) -> Result<(), (Phase, Vec<Problem>)> {
    let name = arguments.script.display().to_string();
    let script = files::load_script(&arguments.script)
        .map_err(|problem| vec![problem])
        .and_then(|compiled| compiled.map_err(|errors| Problem::at_lines(&name, &errors.0)))
        .map_err(|errors| (Phase::Compile, errors))?;
    report.warnings = Problem::at_lines(&name, script.warnings());
    let run_failure = |problem| (Phase::Run, vec![problem]);
    let raw = files::load_message(&arguments.message, &mut report.warnings).map_err(run_failure)?;
    let message = Message::parse(&raw);
    let recipient = arguments.original_to.as_ref().unwrap_or(&arguments.to);
    let spam = SpamStatus::of(&raw);
    let trigger = Trigger {
        message: &raw,
        sender: &arguments.from,
        sender_trust: SenderTrust::Verified,
        is_spam: spam.is_spam,
        owner: &arguments.to,
        aliases: arguments.original_to.as_slice(),
        hostname: &arguments.to.domain,
        id: &raw,
        now,
    };
    let account = AssumedAccount::new(arguments, recipient, spam);
    let outcome =
        evaluate(arguments, &script, &message, &trigger, &account).map_err(run_failure)?;
    let blocked = files::blocked_senders(&arguments.script, &script, arguments.script_directory());
    report.actions = effects::describe(&outcome.actions, &message, &trigger, &account, &blocked);
    report.trace = outcome.trace;
    if let Some(directory) = &arguments.out {
        files::write_messages(directory, &mut report.actions).map_err(run_failure)?;
    }
    outcome.error.map_or(Ok(()), |error| Err(run_failure(error.into())))
}

fn evaluate(
    arguments: &Arguments,
    script: &Script,
    message: &Message<'_>,
    trigger: &Trigger<'_>,
    account: &AssumedAccount<'_>,
) -> Result<Outcome, Problem> {
    let from = match trigger.sender {
        ReversePath::Null => String::new(),
        ReversePath::Address(address) => address.to_string(),
    };
    let envelope =
        Envelope { from: &from, to: &account.recipient.to_string(), other_to: &[], auth: None };
    let domain = trigger.owner.domain.as_str();
    let items = [("domain", domain), ("host", domain)];
    let delimiters = String::from_iter(arguments.delimiter.chars());
    let zone = arguments.time_zone.rules();
    let mut input = Input::new(message, envelope, trigger.now.as_secs());
    input.environment.items = &items;
    input.environment.zone = &zone;
    input.environment.spam_percent = account.spam.percent;
    input.environment.subaddress_separators = &delimiters;
    input.environment.recipient_user = trigger.owner.local.as_str();
    input.trace = true;
    let name = arguments.script.display().to_string();
    let directory = arguments.script_directory();
    let mut facts = Facts::default();
    // The engine limits the number of rounds.
    loop {
        let needs = match mailrook_sieve::run(&[ChainEntry::new(&name, script)], &input, &mut facts)
        {
            Run::Done(outcome) => return Ok(outcome),
            Run::Needs(needs) => needs,
        };
        for need in needs {
            match need {
                Need::Answer(question) => {
                    let answer = account.answer(&question);
                    facts.set_answer(question, answer);
                }
                Need::Script(reference) => {
                    let included = files::load_included(directory, &reference)?;
                    facts.set_script(reference, included);
                }
            }
        }
    }
}

fn parse_sender(text: &str) -> Result<ReversePath, String> {
    match text.trim() {
        "" | "<>" => Ok(ReversePath::Null),
        text => parse_address(text).map(ReversePath::Address),
    }
}

/// Parses an address, also accepting the forms that appear in a header or a log.
fn parse_address(text: &str) -> Result<Address, String> {
    Address::parse_lenient(text).or_else(|error| {
        let mailbox = mailrook_sieve_mail::parse_mailbox(text).filter(|_| text.contains('<'));
        mailbox.map(|(_, address)| address).ok_or(error.to_string())
    })
}

/// Parses a delivery time. Without an offset, it is in `zone`.
fn parse_time(text: &str, zone: &Tz) -> Result<Timestamp, String> {
    let time = text.trim().parse().or_else(|_| zone.to_timestamp(text.trim().parse()?));
    time.map(|time| Timestamp::from_secs(time.as_second())).map_err(|_| {
        format!(
            "{text:?} is not a valid date: use a form such as 2026-12-24, \"2026-12-24 17:00\" or \
             2026-12-24T17:00:00+01:00"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc_unless_they_have_a_zone() {
        for text in [
            "2026-12-24",
            "2026-12-24 00:00",
            "2026-12-24T00:00:00",
            "2026-12-24T00:00:00Z",
            "2026-12-24T01:00:00+01:00",
        ] {
            assert_eq!(
                parse_time(text, &Tz::UTC),
                Ok(Timestamp::from_secs(1_798_070_400)),
                "{text}"
            );
        }
        assert!(parse_time("01/02/2026", &Tz::UTC).is_err());
    }

    #[test]
    fn times_without_an_offset_are_in_the_given_zone() {
        assert_eq!(
            parse_time("2026-12-24 01:00", &Tz::get("Europe/Berlin").unwrap()),
            Ok(Timestamp::from_secs(1_798_070_400))
        );
    }

    #[test]
    fn senders_may_be_null_or_in_brackets() {
        assert_eq!(parse_sender(""), Ok(ReversePath::Null));
        assert_eq!(parse_sender("<>"), Ok(ReversePath::Null));
        assert_eq!(parse_sender("Bob <b@example.net>"), parse_sender("b@example.net"));
        assert!(parse_sender("bob").is_err());
    }
}
