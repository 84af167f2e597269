//! `mailrook account sso …`

use clap::Subcommand;
use mailrook_admin_api::{AdminRequest, SsoBindingInfo};
use mailrook_types::Address;
use serde_json::json;

use super::{CliError, Context, confirm::confirm, lockout};

/// Subcommands of `mailrook account sso`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Let another user of the identity provider log in to an account, and end its sessions
    #[command(
        after_help = "Examples:\n  mailrook account sso rebind alice@example.org\n  mailrook account sso rebind \
         alice@example.org --subject 248289761001\n  mailrook account sso rebind --all\n\nWithout --subject, the \
         next subject that logs in is bound, unless it was ever bound before.\n`mailrook account show` lists the \
         bound subjects."
    )]
    Rebind {
        /// Address of the account
        #[arg(value_parser = Address::parse, required_unless_present = "all")]
        address: Option<Address>,
        /// Admit only this subject, even if it was bound before; twice if the webmail and mail
        /// clients get different subjects
        #[arg(long, value_name = "SUBJECT", allow_hyphen_values = true)]
        subject: Vec<String>,
        /// Also lock the previous user out: replace the passwords and turn off forwarding, as
        /// `account lockout` does
        #[arg(long)]
        hand_over: bool,
        /// Forget all subjects, after a change of identity provider; sessions continue
        #[arg(long, conflicts_with_all = ["address", "subject", "hand_over"])]
        all: bool,
        /// Do not ask for confirmation of --hand-over or --all
        #[arg(long)]
        yes: bool,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let Command::Rebind { address, subject, hand_over, yes, .. } = command;
    let Some(address) = address else {
        return rebind_all(yes, context);
    };
    if hand_over && !yes {
        lockout::confirm_lockout(&address)?;
    }
    let (previous, mut text) = rebind(&address, subject, context)?;
    let value = json!({"previous": previous});
    if hand_over {
        // In this order, so that the previous subject cannot add an app password afterwards.
        return lockout::lock_out(address, false, value, &(text + "\n"), context);
    }
    text += "\nAny passwords keep working. If the account changes hands, repeat with --hand-over.";
    context.output.print(&value, || text);
    Ok(())
}

/// Reads an account's binding for `account show`, which goes on without it after a failure.
pub(super) fn binding(address: &Address, context: &Context) -> Option<SsoBindingInfo> {
    let binding = context.send(AdminRequest::sso_show(address.clone()));
    if let Err(error) = &binding {
        (context.output).warn(&format!("cannot read the single sign-on binding: {error}"));
    }
    binding.ok()
}

/// Formats a binding as rows of `account show`.
pub(super) fn rows(binding: &SsoBindingInfo) -> Vec<(&'static str, String)> {
    let quoted = |subject: &String| format!("{subject:?}");
    let rows = [
        ("bound issuer", binding.issuer.clone()),
        ("sign-on subject", binding.id_token_subject.as_ref().map(quoted)),
        ("token subject", binding.access_token_subject.as_ref().map(quoted)),
    ];
    let rows = rows.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let admitted = binding.admitted_subjects.iter();
    let admitted = admitted.map(|subject| ("admitted subject", quoted(subject)));
    rows.chain(admitted).collect()
}

/// Returns the previous binding, and a description of the change.
fn rebind(
    address: &Address,
    subjects: Vec<String>,
    context: &Context,
) -> Result<(SsoBindingInfo, String), CliError> {
    let mut text = match subjects.is_empty() {
        true => format!("{address} will be bound to the next new subject that logs in."),
        false => format!("{address} admits only the given subjects."),
    };
    text += " Its sessions are being closed.";
    let previous = context.send(AdminRequest::sso_rebind(address.clone(), subjects.clone()))?;
    let bound = [&previous.id_token_subject, &previous.access_token_subject];
    let mut barred = Vec::from_iter(bound.into_iter().flatten());
    barred.retain(|subject| !subjects.contains(subject));
    barred.dedup();
    for subject in barred {
        text += &format!("\nThe subject {subject:?} is refused, unless you pass it to --subject.");
    }
    Ok((previous, text))
}

fn rebind_all(yes: bool, context: &Context) -> Result<(), CliError> {
    if !yes {
        confirm(
            "Forget all subjects? Each account is then bound to the first user of the identity \
             provider who logs in with its address.",
        )?;
    }
    let count = context.send(AdminRequest::sso_rebind_all())?;
    let text = || format!("Accounts unbound: {count}. Each is bound again at its next login.");
    context.output.print(&json!({"unbound_accounts": count}), text);
    Ok(())
}
