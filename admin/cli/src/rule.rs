//! `mailrook rule …` and `mailrook alias senders`

use std::net::IpAddr;

use clap::{ArgGroup, Args, Subcommand};
use mailrook_admin_api::{
    NewRule, RuleAction, RuleChange, RuleConditions, RuleInfo, RuleOrigin, RuleReply, RuleRequest,
    RuleScope, RuleTestDestination, RuleTestMessage,
};
use mailrook_config::TimeSpan;
use mailrook_types::{Address, Domain};

use super::{
    CliError, Context,
    if_missing::with_changed,
    names::{bare, parse_address, parse_domain},
    output::table,
    scope::Scope,
};

/// Subcommands of `mailrook rule`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a rule, or change the rule that has the same conditions
    #[command(
        after_help = "Examples:\n  mailrook rule add --sender spam.example --action reject\n  \
         mailrook rule add --sender @partner.example --action allow --domain example.org\n  \
         mailrook rule add --client 192.0.2.0/24 --action reject --expires 2w\n  \
         mailrook rule add --header 'Subject: overdue invoice' --action hold\n\n\
         All given conditions must match. An allow rule for a sender applies only if SPF or DKIM \
         authenticates that sender.\nWithout --domain or --account, the rule applies to the whole site."
    )]
    Add(Box<AddArguments>),
    /// List the rules with their hit counts
    #[command(
        after_help = "Examples:\n  mailrook rule list\n  mailrook rule list --account alice@example.org --json"
    )]
    List(ListArguments),
    /// Remove rules
    #[command(after_help = "Example:\n  mailrook rule remove 7kq2m9xd")]
    Remove {
        /// Rule ids, as `rule list` shows them
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Show which rule would apply to a message, and why
    #[command(
        after_help = "Examples:\n  mailrook rule test --sender a@spam.example --recipient alice@example.org\n  \
         mailrook rule test --sender a@partner.example --proven --recipient team@example.org --client 192.0.2.7"
    )]
    Test(Box<TestArguments>),
}

/// Arguments that select the rules to list.
#[derive(Debug, Args)]
pub struct ListArguments {
    /// Local domain that the rule belongs to
    #[arg(long, value_parser = parse_domain, conflicts_with = "account")]
    domain: Option<Domain>,
    /// Account that the rule belongs to
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    account: Option<Address>,
}

/// Arguments of `mailrook rule add`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("condition").required(true).multiple(true)))]
pub struct AddArguments {
    /// Envelope sender or From address: ann@example.org, @example.org, example.org (with
    /// subdomains), *.example.org, ann@ or <>
    #[arg(long, group = "condition", value_name = "PATTERN")]
    sender: Option<String>,
    /// IP address or network of the SMTP client
    #[arg(long, group = "condition", value_name = "NETWORK")]
    client: Option<String>,
    /// Envelope recipient, or the address that it resolves to; same forms as --sender
    #[arg(long, group = "condition", value_name = "PATTERN")]
    recipient: Option<String>,
    /// Header field and the text that it must contain; * is a wildcard
    #[arg(long, group = "condition", value_name = "NAME: TEXT")]
    header: Option<String>,
    /// Action to take on matching mail
    #[arg(long, value_enum, ignore_case = true)]
    action: RuleAction,
    #[command(flatten)]
    scope: Scope,
    /// Mail that the rule applies to
    #[arg(long, value_enum, ignore_case = true, default_value = "inbound")]
    origin: RuleOrigin,
    /// Remove the rule after this time, such as 12h or 2w
    #[arg(long, value_parser = crate::point_in_time::parse_span, value_name = "TIME")]
    expires: Option<TimeSpan>,
    /// Note for administrators
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// SMTP reply text for a reject rule
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
    /// Take precedence over the rules of domains and accounts; only for a rule of the site
    #[arg(long)]
    enforced: bool,
}

/// Arguments of `mailrook rule test`.
#[derive(Debug, Args)]
pub struct TestArguments {
    /// Envelope sender, or <> for a bounce
    #[arg(long, value_name = "ADDRESS")]
    sender: String,
    /// Envelope recipient
    #[arg(long, value_parser = parse_address, value_name = "ADDRESS")]
    recipient: Address,
    /// IP address of the SMTP client
    #[arg(long, value_name = "IP")]
    client: Option<IpAddr>,
    /// Header field; may be repeated. From defaults to the envelope sender
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// Assume that SPF or DKIM authenticates the sender
    #[arg(long)]
    proven: bool,
    /// Assume that this account submits the message
    #[arg(long = "account", value_parser = parse_address, value_name = "ADDRESS")]
    login: Option<Address>,
}

impl From<ListArguments> for RuleScope {
    fn from(ListArguments { domain, account }: ListArguments) -> RuleScope {
        RuleScope { domain, account }
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List(scope) => list(scope.into(), context),
        Command::Remove { ids } => remove(ids, context),
        Command::Add(arguments) => add(new_rule(*arguments), context),
        Command::Test(arguments) => test(test_message(*arguments)?, context),
    }
}

/// Sets the senders who may send mail to an alias, or shows them if `senders` is empty.
pub(super) fn alias_senders(
    alias: Address,
    senders: Vec<String>,
    context: &Context,
) -> Result<(), CliError> {
    let call = RuleRequest::alias_senders(alias, senders);
    let is_change = call.request.is_audited();
    let (alias, senders, changed, warning) = context.send(call)?;
    if let Some(warning) = &warning {
        context.output.warn(warning);
    }
    let start = if is_change && !changed { "Nothing changed. " } else { "" };
    let text =
        format!("{start}{alias} accepts mail from: {}", senders_text(Some(senders.as_slice())));
    let reply = RuleReply::AliasSenders { alias, senders, changed, warning };
    context.output.print(&reply, || text);
    Ok(())
}

/// Describes the senders of an alias; `None` stands for anyone.
pub(super) fn senders_text(senders: Option<&[String]>) -> String {
    match senders {
        None => "anyone".to_owned(),
        // The accounts that were listed have been removed.
        Some([]) => "nobody".to_owned(),
        Some(senders) => senders.join(", "),
    }
}

fn new_rule(add: AddArguments) -> NewRule {
    NewRule {
        scope: RuleScope { domain: add.scope.domain, account: add.scope.account },
        conditions: RuleConditions {
            sender: add.sender,
            client: add.client,
            recipient: add.recipient,
            header: add.header,
            origin: add.origin,
        },
        action: add.action,
        expires_in_seconds: add.expires.map(|TimeSpan(time)| time.as_secs()),
        comment: add.comment,
        message: add.message,
        enforced: add.enforced,
    }
}

fn test_message(test: TestArguments) -> Result<RuleTestMessage, CliError> {
    let sender = Some(bare(&test.sender)).filter(|sender| !sender.is_empty());
    let sender = sender.map(parse_address).transpose();
    Ok(RuleTestMessage {
        sender: sender.map_err(|why| CliError::Usage(format!("invalid --sender: {why}")))?,
        recipient: test.recipient,
        client: test.client,
        headers: test.header,
        proven: test.proven,
        login: test.login,
    })
}

fn add(rule: NewRule, context: &Context) -> Result<(), CliError> {
    let (change, rule, warning) = context.send(RuleRequest::add(Box::new(rule)))?;
    let text = match change {
        RuleChange::Added => format!("Added {}.", summary(&rule)),
        RuleChange::Changed => format!("Changed {}.", summary(&rule)),
        RuleChange::Unchanged => format!("Nothing changed. There is {}.", summary(&rule)),
    };
    let reply = RuleReply::Added { change, rule, warning: warning.clone() };
    let result = with_changed(&reply, change != RuleChange::Unchanged);
    context.output.print(&result, || text);
    if let Some(warning) = warning {
        context.output.warn(&warning);
    }
    Ok(())
}

fn remove(ids: Vec<String>, context: &Context) -> Result<(), CliError> {
    let removed = context.send(RuleRequest::remove(ids))?;
    let line = |rule: &RuleInfo| format!("Removed {}.", summary(rule));
    let text = removed.iter().map(line).collect::<Vec<_>>().join("\n");
    (context.output).print(&RuleReply::Removed { removed }, || text);
    Ok(())
}

fn test(message: RuleTestMessage, context: &Context) -> Result<(), CliError> {
    let (alias_refusal, rejected_at_rcpt, destinations, omitted) =
        context.send(RuleRequest::test(Box::new(message)))?;
    let text = match &alias_refusal {
        Some(why) => format!("Rejected: {why}."),
        None => test_text(rejected_at_rcpt, &destinations, omitted),
    };
    let reply = RuleReply::Tested { alias_refusal, rejected_at_rcpt, destinations, omitted };
    context.output.print(&reply, || text);
    Ok(())
}

fn list(scope: RuleScope, context: &Context) -> Result<(), CliError> {
    let mut all = context.collect(RuleRequest::list(scope, None))?;
    all.sort_by(|a, b| a.created.cmp(&b.created));
    context.output.print(&all, || rule_table(&all));
    if all.iter().any(|rule| rule.hits.is_none()) {
        let text = "the hit counts cannot be read now; `mailrook status` shows why";
        context.output.warn(text);
    }
    Ok(())
}

fn summary(rule: &RuleInfo) -> String {
    let (id, action, scope) = (&rule.id, rule.action.name(), scope_text(rule));
    let mut text = format!("rule {id} ({scope}): {action} {}", rule.description);
    text.extend(rule.expires.iter().map(|at| format!(", until {at}")));
    text
}

fn scope_text(rule: &RuleInfo) -> String {
    let mark = if rule.enforced { ", enforced" } else { "" };
    rule.scope.name() + mark
}

fn rule_table(rules: &[RuleInfo]) -> String {
    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    let row = |rule: &RuleInfo| {
        vec![
            rule.id.clone(),
            scope_text(rule),
            rule.action.name().to_owned(),
            rule.description.clone(),
            or_dash(&rule.hits.map(|hits| hits.to_string())),
            or_dash(&rule.last_hit),
            match rule.expired {
                true => "expired".to_owned(),
                false => or_dash(&rule.expires),
            },
            or_dash(&rule.comment),
        ]
    };
    let heads = ["ID", "SCOPE", "ACTION", "MATCHES", "HITS", "LAST HIT", "EXPIRES", "COMMENT"];
    let rows: Vec<Vec<String>> = rules.iter().map(row).collect();
    table(&heads, &rows, "There are no rules.")
}

fn test_text(is_at_rcpt: bool, destinations: &[RuleTestDestination], omitted: usize) -> String {
    let mut lines = Vec::new();
    for to in destinations {
        let action = to.action.map_or("no rule applies", RuleAction::name);
        lines.push(format!("{}: {action}", to.address));
        if let Some(id) = to.rule_id.as_ref().filter(|_| !to.matches.iter().any(|one| one.decides))
        {
            lines.push(format!("  decides  rule {id}, which your role cannot list"));
        }
        for one in &to.matches {
            let role = if one.decides { "decides" } else { "skipped" };
            lines.push(format!("  {role}  {}; {}", summary(&one.rule), one.reason));
        }
    }
    if omitted > 0 {
        lines.push(format!("{omitted} more addresses are not shown."));
    }
    let actions = || destinations.iter().map(|to| to.action);
    let is_dropped = |action: Option<RuleAction>| {
        matches!(action, Some(RuleAction::Reject | RuleAction::Discard))
    };
    if is_at_rcpt {
        lines.push("The recipient is rejected at RCPT, before the header is known.".to_owned());
    } else if actions().any(|one| one == Some(RuleAction::Reject)) && !actions().all(is_dropped) {
        let text = "Other recipients accept the message, so each rejected copy goes to Junk, or is held if \
                    it has no mailbox here.";
        lines.push(text.to_owned());
    }
    lines.join("\n")
}
