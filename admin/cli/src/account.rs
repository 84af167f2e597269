//! `mailrook account …`

use chrono::Local;
use clap::Subcommand;
use mailrook_admin_api::{
    AccountInfo, AccountUsage, AdminCall, AdminRequest, DisablingAuthority, LifecycleRequest,
    LimitSetting,
};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    account_import::{self, ImportArguments},
    account_list::{self, ListArguments},
    account_sync::{self, SyncArguments, UnlinkArguments},
    confirm::confirm,
    dependents::{Dependents, Postmasters, address_settings, catch_all_note, settings_removal},
    forward,
    if_missing::{IfMissing, found},
    lockout::{self, LockoutArguments},
    new_address,
    output::{fields, human_bytes},
    password::{self, NewPassword, PasswordSource},
    quota, vacation,
};

/// Subcommands of `mailrook account`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add an account, prompting for its password
    #[command(
        after_help = "Examples:\n  mailrook account add alice@example.org\n  mailrook account add alice@example.org --name 'Alice Berg' --generate\n  printf %s \"$PASSWORD\" | mailrook account add alice@example.org --password-stdin --quota 5GB"
    )]
    Add {
        /// Email address of the account
        #[arg(value_parser = new_address::parse)]
        address: Address,
        /// Display name, such as "Alice Berg"
        #[arg(long)]
        name: Option<String>,
        /// Source of the password
        #[command(flatten)]
        source: PasswordSource,
        /// Create the account without a password; logins fail until one is added
        #[arg(long, conflicts_with_all = ["password_stdin", "generate"])]
        no_password: bool,
        /// Storage quota, such as 5GB; "none" for no limit; the domain or site quota if omitted
        #[arg(long, value_parser = quota::parse_size, value_name = "SIZE")]
        quota: Option<LimitSetting>,
        /// Maximum number of messages; "none" for no limit
        #[arg(long, value_parser = quota::parse_count, value_name = "N")]
        quota_messages: Option<LimitSetting>,
        #[command(flatten)]
        if_missing: IfMissing,
    },
    /// Import accounts with their password hashes, quotas and aliases from another server
    #[command(
        after_help = "Examples:\n  mailrook account import /etc/dovecot/users --dry-run\n  mailrook account \
         import /etc/shadow --domain example.org\n  mailrook account import users.csv --scheme PLAIN \
         --backend old\n\nThe import can be repeated. It exits with status 1 if any row failed."
    )]
    Import(ImportArguments),
    /// Sync accounts and groups from LDAP or Active Directory now, or diagnose the sync
    #[command(
        after_help = "Examples:\n  mailrook account sync --dry-run\n  mailrook account sync\n  mailrook account sync \
         --adopt alice@example.org\n  mailrook account sync --status\n  mailrook account sync --explain alice \
         --password\n\nAfter the first sync, the server repeats it every ldap.sync_interval. Exits with status 1 if \
         the sync failed,\nwas stopped, or had problems."
    )]
    Sync(SyncArguments),
    /// Make a synced account or group local, so that the LDAP sync no longer changes it
    #[command(
        after_help = "Examples:\n  mailrook account unlink alice@example.org\n  mailrook account unlink --all \
         --dry-run\n\nAn account keeps its mail and aliases, and needs a new password. `mailrook account sync \
         --adopt` links it again."
    )]
    Unlink(UnlinkArguments),
    /// List the accounts with their usage
    #[command(
        after_help = "Examples:\n  mailrook account list\n  mailrook account list --search berg\n  mailrook account list --fullest 10\n  mailrook account list --domain example.org --json"
    )]
    List(ListArguments),
    /// Show an account and its usage
    #[command(after_help = "Example:\n  mailrook account show alice@example.org")]
    Show {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Set or remove an account's display name
    #[command(
        after_help = "Examples:\n  mailrook account name alice@example.org 'Alice Berg'\n  mailrook account name \
         alice@example.org ''"
    )]
    Name {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Display name; empty to remove it
        name: String,
    },
    /// Remove an account and all its mail
    #[command(
        after_help = "Example:\n  mailrook account remove alice@example.org --yes\n\nThe account is also \
         removed from the targets of all aliases."
    )]
    Remove {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Replace the account with an alias for this address; may be repeated
        #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = Address::parse)]
        alias_to: Vec<Address>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Let an address get a new owner although rules or redirects still name it
    #[command(after_help = "Example:\n  mailrook account release alice@example.org")]
    Release {
        /// Address that is held back
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Change an account's address; its mail is kept, and the old address stays as an alias
    #[command(
        after_help = "Example:\n  mailrook account rename alice@example.org alice.smith@example.org"
    )]
    Rename {
        /// Current address
        #[arg(value_parser = Address::parse)]
        from: Address,
        /// New address
        #[arg(value_parser = new_address::parse)]
        to: Address,
        /// Do not keep the old address as an alias
        #[arg(long)]
        drop_old_address: bool,
    },
    /// Allow a disabled account to log in again
    #[command(after_help = "Example:\n  mailrook account enable alice@example.org")]
    Enable {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Close an account's sessions and refuse its logins; its mail is still accepted
    #[command(after_help = "Example:\n  mailrook account disable alice@example.org")]
    Disable {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Secure a compromised account: reset its password, revoke its other credentials and sessions,
    /// hold its queued mail
    #[command(
        after_help = "Example:\n  mailrook account lockout alice@example.org\n\nPrints the new password; give \
         it to the account's owner."
    )]
    Lockout(LockoutArguments),
    /// Offboard a user who has left: end all logins, and optionally forward or hand over the mail
    #[command(
        after_help = "Example:\n  mailrook account offboard alice@example.org --forward-to bob@example.org \\\n    \
         --auto-reply 'Alice has left. Bob will answer you.' --hand-over-to bob@example.org\n\nThe user's own \
         forwarding, Sieve script and vacation reply are turned off. A repetition keeps omitted options."
    )]
    Offboard(super::offboard::OffboardArguments),
    /// Manage an account's vacation (out-of-office) reply
    #[command(subcommand)]
    Vacation(vacation::Command),
    /// Forward an account's mail to other addresses
    #[command(subcommand)]
    Forward(forward::Command),
    /// Manage send-as grants and team mailboxes
    #[command(flatten)]
    Delegation(super::delegation::Command),
    /// Manage an account's passwords and app passwords
    #[command(subcommand)]
    Password(password::Command),
    /// Manage two-factor authentication for browser logins
    #[command(subcommand)]
    SecondFactor(SecondFactorCommand),
    /// Manage the binding of accounts to users of the identity provider
    #[command(subcommand)]
    Sso(super::sso::Command),
}

/// Subcommands of `mailrook account second-factor`.
#[derive(Debug, Subcommand)]
pub enum SecondFactorCommand {
    /// Turn off the second factor, for a user who has lost both the authenticator and the recovery
    /// codes
    #[command(
        after_help = "Example:\n  mailrook account second-factor off alice@example.org\n\nVerify the user's \
         identity first: afterwards the password alone is enough to log in."
    )]
    Off {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add { address, name, source, no_password, quota, quota_messages, if_missing } => {
            let find = || {
                let shown = found(context.send(AdminRequest::account_show(address.clone())));
                shown.map(|shown| {
                    shown.map(|(account, ..)| json!({"account": account, "password": null}))
                })
            };
            // The server accepts a repeated request that has no password.
            let changed = !no_password || if_missing.is_given || find()?.is_none();
            let added = if_missing.add(&address.to_string(), context, find, || {
                let chosen =
                    if no_password { None } else { Some(source.obtain(&address, context)?) };
                let password = chosen.as_ref().map(|chosen| chosen.secret.clone());
                let quota_bytes = quota.and_then(LimitSetting::to_stored);
                let quota_messages = quota_messages.and_then(LimitSetting::to_stored);
                let call = AdminRequest::account_add(
                    address.clone(),
                    password,
                    quota_bytes,
                    quota_messages,
                );
                Ok((context.send(call)?, chosen))
            })?;
            added.map_or(Ok(()), |(account, chosen)| {
                finish_add(context, account, name, chosen, changed)
            })
        }
        Command::Import(arguments) => account_import::run(&arguments, context),
        Command::Sync(arguments) => account_sync::run(arguments, context),
        Command::Unlink(arguments) => account_sync::unlink(arguments, context),
        Command::List(arguments) => account_list::run(&arguments, context),
        Command::Show { address } => show(address, context),
        Command::Name { address, name } => {
            let call = AdminRequest::account_name(address, name);
            change(context, call, |account| match &account.name {
                Some(name) => format!("The display name of {} is {name}.", account.user),
                None => format!("{} has no display name.", account.user),
            })
        }
        Command::Remove { address, alias_to, yes } => remove(address, alias_to, yes, context),
        Command::Release { address } => {
            let note = context.send(LifecycleRequest::address_release(address))?;
            context.output.print(&json!({"done": true}), || note);
            Ok(())
        }
        Command::Rename { from, to, drop_old_address } => {
            super::offboard::rename(&from, to, !drop_old_address, context)
        }
        Command::Offboard(arguments) => super::offboard::run(arguments, context),
        Command::Enable { address } => {
            change(context, AdminRequest::account_enable(address, true), |a| {
                let shown = context.send(AdminRequest::account_show(a.user.clone()));
                match shown.is_ok_and(|(account, ..)| account.domain_suspended) {
                    true => format!("{} is enabled, but its domain is suspended.", a.user),
                    false if a.passwords == 0 => format!(
                        "{0} is enabled, but has no password. Unless it uses single sign-on or a \
                         back end, run `mailrook account password set {0}`, or for a user from \
                         LDAP, `mailrook account sync --adopt {0}`.",
                        a.user
                    ),
                    false => format!("{} can log in.", a.user),
                }
            })
        }
        Command::Disable { address } => disable(address, context),
        Command::Lockout(arguments) => lockout::run(arguments, context),
        Command::Vacation(command) => vacation::run(command, context),
        Command::Forward(command) => forward::run(command, context),
        Command::Delegation(command) => super::delegation::run(command, context),
        Command::Password(command) => password::run(command, context),
        Command::Sso(command) => super::sso::run(command, context),
        Command::SecondFactor(SecondFactorCommand::Off { address }) => {
            let said = format!(
                "Turned off the second factor of {address}; the password alone is enough to log in."
            );
            context.send(AdminRequest::second_factor_off(address))?;
            context.output.print(&json!({"done": true}), || said);
            Ok(())
        }
    }
}

fn disable(address: Address, context: &Context) -> Result<(), CliError> {
    change(context, AdminRequest::account_enable(address, false), |a| {
        let mut text = format!(
            "{} cannot log in, and its open sessions are being closed. Mail for it is still accepted.",
            a.user
        );
        // The account is disabled even if its forwarding cannot be read.
        if let Ok((_, _, Some(sieve))) = context.send(AdminRequest::account_show(a.user.clone()))
            && !sieve.forwarding.targets.is_empty()
        {
            text += &format!("\nForwarding: {}.", sieve.forwarding_status());
        }
        text
    })
}

/// Says if an account can log in and, if not, why.
fn login_state(account: &AccountInfo) -> String {
    let disabled = (!account.enabled).then_some(match account.disabled_by {
        Some(DisablingAuthority::Site) => "disabled by the site",
        Some(DisablingAuthority::Domain) => "disabled by an administrator of the domain",
        Some(DisablingAuthority::Ldap) => "disabled by the LDAP sync",
        None => "disabled",
    });
    let suspended = account.domain_suspended.then_some("the domain is suspended");
    let causes = Vec::from_iter(disabled.into_iter().chain(suspended));
    match causes.is_empty() {
        true => "yes".to_owned(),
        false => format!("no ({})", causes.join("; ")),
    }
}

fn remove(
    address: Address,
    alias_to: Vec<Address>,
    yes: bool,
    context: &Context,
) -> Result<(), CliError> {
    let dependents = Dependents::fetch(&address, context)?;
    let removed = [&address].into_iter().chain(&dependents.sole_target_of);
    let settings = address_settings(removed.cloned().collect(), true, context)?;
    let routes = match alias_to.is_empty() {
        true => {
            dependents.account_removal()
                + &catch_all_note(&address, &[], &dependents.catch_alls, context)
        }
        false => dependents.account_replacement(),
    };
    let mut effects = routes
        + &settings_removal(&settings)
        + &super::queue::leftover_mail(&address, context)
        + account_sync::removal_note(&address, context);
    for target in &alias_to {
        effects += &format!("\nNew mail for {address} goes to {target}.");
    }
    if !yes {
        let separator = if effects.is_empty() { " " } else { "\n" };
        confirm(&format!("Remove {address} and all its mail?{effects}{separator}Proceed?"))?;
    }
    let postmasters = Postmasters::fetch(context);
    let account = context.send(AdminRequest::account_remove(address, alias_to))?;
    for alias in &dependents.sole_target_of {
        let note = catch_all_note(alias, &[], &dependents.catch_alls, context);
        // An alias with settings stays, and rejects its mail.
        if !note.is_empty() && matches!(super::alias::find(alias, context), Ok(None)) {
            effects += &note;
        }
    }
    let result = json!({"account": &account, "dependents": dependents, "settings": settings});
    context.output.print(&result, || format!("Removed {}.{effects}", account.user));
    if let Some(postmasters) = postmasters {
        postmasters.warn_of_changes(context);
    }
    Ok(())
}

fn finish_add(
    context: &Context,
    mut account: AccountInfo,
    name: Option<String>,
    chosen: Option<NewPassword>,
    changed: bool,
) -> Result<(), CliError> {
    // The generated password is printed even if the name is refused.
    let named = name.map_or(Ok(()), |name| {
        let call = AdminRequest::account_name(account.user.clone(), name);
        context.send(call).map(|named| account.name = named.name)
    });
    let generated = chosen.and_then(|chosen| chosen.generated());
    let text = || {
        let said = format!("{} can receive mail.", account.user);
        generated.as_ref().map_or(said.clone(), |password| format!("{said}\nPassword: {password}"))
    };
    context
        .output
        .print(&json!({"account": account, "password": generated, "changed": changed}), text);
    if changed {
        warn_of_hidden_mail(&account.user, context);
    }
    named.map_err(|why| {
        CliError::Refused(format!(
            "the account was added without its name: {why}; set it with `mailrook account name`"
        ))
    })
}

/// Warns if a new account has taken its address over from the domain's back end.
fn warn_of_hidden_mail(user: &Address, context: &Context) {
    let domains = crate::domain::all(context).unwrap_or_default();
    let own = domains.into_iter().find(|info| info.domain == user.domain);
    if let Some(backend) = own.and_then(|info| info.backend) {
        context.output.warn(&format!(
            "{user} is hosted in this cluster, and no longer sees any mail at back end {backend}; \
             to keep the user there, run `mailrook backend assign {backend} {user}`"
        ));
    }
}

/// Sends a call that changes one account, and prints the message that `said` builds.
fn change(
    context: &Context,
    call: AdminCall<AccountInfo>,
    said: impl FnOnce(&AccountInfo) -> String,
) -> Result<(), CliError> {
    let account = context.send(call)?;
    context.output.print(&json!({"account": &account}), || said(&account));
    Ok(())
}

fn show(address: Address, context: &Context) -> Result<(), CliError> {
    let (account, usage, sieve) = context.send(AdminRequest::account_show(address))?;
    let logins = super::trace::logins(&account.user, context);
    let sso = super::sso::binding(&account.user, context);
    let text = || {
        let limits = quota::effective(&account);
        let used = |show: fn(&AccountUsage) -> String| usage.as_ref().map_or("-".to_owned(), show);
        let mut rows = vec![
            ("address", account.user.to_string()),
            ("id", account.id.clone()),
            ("shard", account.shard.to_string()),
            ("login enabled", login_state(&account)),
            ("passwords", passwords(&account)),
            ("second factor", if account.second_factor { "yes" } else { "no" }.to_owned()),
            ("storage used", used(|usage| human_bytes(usage.bytes))),
            ("storage quota", quota::limit_with_source(limits.bytes, human_bytes)),
            ("messages", used(|usage| usage.messages.to_string())),
            ("message quota", quota::limit_with_source(limits.messages, |n| n.to_string())),
            ("since", account.created.clone()),
        ];
        if let Some(name) = &account.name {
            rows.insert(1, ("name", name.clone()));
        }
        for (label, aliases) in [("aliases", &account.aliases), ("groups", &account.groups)] {
            let aliases: Vec<String> = aliases.iter().map(Address::to_string).collect();
            rows.extend((!aliases.is_empty()).then(|| (label, aliases.join(", "))));
        }
        rows.extend(account.home.as_ref().map(|home| ("home", home.to_string())));
        rows.extend((account.ldap_id.iter()).map(|id| ("synced from", format!("LDAP entry {id}"))));
        if let Some(sieve) = &sieve {
            if sieve.vacation.enabled {
                rows.push(("vacation", vacation::status(&sieve.vacation, &Local::now())));
            }
            if !sieve.forwarding.targets.is_empty() || !sieve.forwarding_problems.is_empty() {
                rows.push(("forwarding", sieve.forwarding_status()));
            }
            rows.extend(sieve.active_script().map(|name| ("Sieve script", name.to_owned())));
        }
        rows.extend(sso.iter().flat_map(super::sso::rows));
        rows.extend(logins.iter().flat_map(super::trace::login_rows));
        fields(&rows)
    };
    context.output.print(
        &json!({"account": account, "usage": usage, "sieve": sieve, "logins": logins, "sso": sso}),
        text,
    );
    Ok(())
}

/// Fetches the accounts of a given domain, or of all domains.
pub(super) fn all(domain: Option<Domain>, context: &Context) -> Result<Vec<AccountInfo>, CliError> {
    context.collect(AdminRequest::account_list(domain, None, None, None))
}

/// Formats the number of passwords, noting if a password is in LDAP or still in its imported form.
pub(super) fn passwords(account: &AccountInfo) -> String {
    match &account.imported_password {
        Some(form) => format!("{} ({form})", account.passwords),
        None if account.ldap_id.is_some() => format!("{} (LDAP)", account.passwords),
        None => account.passwords.to_string(),
    }
}
