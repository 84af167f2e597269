//! `mailrook backend …`

mod settings;

use clap::Subcommand;
use mailrook_admin_api::{
    AdminCall, AdminReply, AdminRequest, BackendChange, BackendDeliveryTarget, BackendInfo,
    BackendProbe, BackendServer, BackendSetting, ClientAddressMethod,
};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context,
    if_missing::{IfMissing, found},
    output::table,
};
use settings::Settings;

/// Subcommands of `mailrook backend`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add another mail server as a back end
    #[command(
        after_help = "Examples:\n  mailrook backend add old --imap old.example.org --lmtp old.example.org:24\n  \
         mailrook backend add office --smtp exchange.example.org\n\nA SERVER is HOST or HOST:PORT. \
         Ports 993, 995 and 465 use implicit TLS, and all others STARTTLS, unless the\naddress begins \
         with tls://, starttls:// or plaintext://. Certificates are verified."
    )]
    Add {
        /// Name of the back end, such as old
        name: String,
        #[command(flatten)]
        settings: Box<Settings>,
        #[command(flatten)]
        if_missing: IfMissing,
    },
    /// Change the settings of a back end
    #[command(
        after_help = "Examples:\n  mailrook backend set old --master-user admin\n  mailrook backend set old \
         --unset pop3\n\nSessions that are open keep their connections."
    )]
    Set {
        /// Name of the back end
        name: String,
        #[command(flatten)]
        settings: Box<Settings>,
        /// Setting to remove
        #[arg(long, value_name = "SETTING", value_delimiter = ',')]
        unset: Vec<BackendSetting>,
    },
    /// List the back ends
    #[command(after_help = "Example:\n  mailrook backend list --json")]
    List,
    /// Show the settings of a back end
    #[command(after_help = "Example:\n  mailrook backend show old")]
    Show {
        /// Name of the back end
        name: String,
    },
    /// Test the connection from this node to each server of a back end
    #[command(
        after_help = "Examples:\n  mailrook backend check old\n  mailrook backend check old --account \
         alice@example.org\n\nExits with status 1 if a check fails."
    )]
    Check {
        /// Name of the back end
        name: String,
        /// Also log in as this user with the master or OAuth credentials
        #[arg(long = "account", value_name = "ADDRESS", value_parser = Address::parse)]
        user: Option<Address>,
    },
    /// Route logins and mail to a back end, for an account or for a domain's unknown users
    #[command(
        after_help = "Examples:\n  mailrook backend assign old example.org\n  mailrook backend assign old \
         alice@example.org --login alice\n\nAdds the account if it does not exist, and closes its \
         sessions. No mail is copied: for that, use\n`mailrook migrate`."
    )]
    Assign {
        /// Name of the back end
        name: String,
        /// Address of an account, or a domain
        #[arg(value_name = "ADDRESS|DOMAIN", value_parser = Users::parse)]
        users: Users,
        /// The account's login name on the back end, if it does not follow the login format
        #[arg(long, value_name = "NAME")]
        login: Option<String>,
        /// Proceed even if the account has mail in this cluster, or is in a cutover
        #[arg(long)]
        force: bool,
    },
    /// Stop routing to a back end: serve an account locally, or reject a domain's unknown users
    /// again
    #[command(
        after_help = "Example:\n  mailrook backend unassign example.org\n\nNo mail is copied: for that, use \
         `mailrook migrate`."
    )]
    Unassign {
        /// Address of an account, or a domain
        #[arg(value_name = "ADDRESS|DOMAIN", value_parser = Users::parse)]
        users: Users,
        /// Proceed even if the account has not been migrated, or users without an account get mail
        #[arg(long)]
        force: bool,
    },
    /// Remove a back end; no account or domain may still be assigned to it
    #[command(after_help = "Example:\n  mailrook backend remove old")]
    Remove {
        /// Name of the back end
        name: String,
    },
}

/// Users that are assigned to a back end.
#[derive(Clone, Debug)]
pub enum Users {
    /// One account.
    Account(Address),
    /// The unknown users of a domain.
    Domain(Domain),
}

impl Users {
    fn parse(text: &str) -> Result<Users, String> {
        let text = text.strip_prefix('@').unwrap_or(text);
        let parsed = match text.contains('@') {
            true => Address::parse(text).map(Users::Account),
            false => Domain::parse(text).map(Users::Domain),
        };
        parsed.map_err(|error| error.to_string())
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add { name, settings, if_missing } => {
            let next = format!("Check it: mailrook backend check {name}\n");
            let find = || {
                let shown = context.send(AdminRequest::backend_show(name.clone()));
                found(shown.map(|backend| json!(backend)))
            };
            let added = if_missing.add(&format!("the back end {name}"), context, find, || {
                let settings = Box::new(settings.into_change()?);
                show(AdminRequest::backend_add(name.clone(), settings), &next, context)
            });
            added.map(drop)
        }
        Command::Set { name, settings, unset } => {
            let settings = Box::new(BackendChange { unset, ..settings.into_change()? });
            if *settings == BackendChange::default() {
                let text = "specify a setting to change: see `mailrook backend set --help`";
                return Err(CliError::Usage(text.to_owned()));
            }
            show(AdminRequest::backend_set(name, settings), "", context)
        }
        Command::List => list(context),
        Command::Show { name } => show(AdminRequest::backend_show(name), "", context),
        Command::Check { name, user } => check(name, user, context),
        Command::Assign { name, users, login, force } => {
            assign(users, Some(name), login, force, context)
        }
        Command::Unassign { users, force } => assign(users, None, None, force, context),
        Command::Remove { name } => {
            let said = format!("Removed back end {name}.");
            let reply = context.ask(&AdminRequest::BackendRemove { name })?;
            context.output.print(&reply, || said);
            Ok(())
        }
    }
}

fn assign(
    users: Users,
    backend: Option<String>,
    login: Option<String>,
    force: bool,
    context: &Context,
) -> Result<(), CliError> {
    let said = match (&users, &backend) {
        (Users::Account(address), Some(name)) => format!("{address} is hosted on back end {name}."),
        (Users::Account(address), None) => {
            format!(
                "{address} is hosted in this cluster, with only the mail that is already here.\n\
                 To undo that: mailrook backend assign NAME {address}"
            )
        }
        (Users::Domain(domain), Some(name)) => {
            format!("Users of {domain} without an account are routed to back end {name}.")
        }
        (Users::Domain(domain), None) => format!(
            "{domain} has no back end for unknown users. Anyone who has no account here can no longer \
             log in, and their mail is rejected.\nTo undo that: mailrook backend assign NAME {domain}"
        ),
    };
    let assigned = backend.clone();
    let request = match users {
        Users::Account(address) => AdminRequest::AccountHome { address, backend, login, force },
        Users::Domain(_) if login.is_some() => {
            let text =
                "--login is for one account; for a domain, set the back end's --login-format";
            return Err(CliError::Usage(text.to_owned()));
        }
        Users::Domain(domain) => AdminRequest::DomainBackend { domain, backend, force },
    };
    let reply = context.ask(&request)?;
    context.output.print(&reply, || match &reply {
        AdminReply::Noted { note, .. } => format!("{said}\n{note}"),
        _ => said,
    });
    if let Some(name) = assigned
        && let Ok(backend) = context.send(AdminRequest::backend_show(name))
        && backend.delivery.is_none()
    {
        let name = &backend.name;
        context.output.warn(&format!(
            "{name} has no server for new mail, which waits in the queue until it expires; set one: \
             mailrook backend set {name} --lmtp SERVER, or --smtp SERVER"
        ));
    }
    Ok(())
}

fn list(context: &Context) -> Result<(), CliError> {
    let backends = context.send(AdminRequest::backend_list())?;
    let row = |backend: &BackendInfo| {
        vec![
            backend.name.clone(),
            server_text(backend.imap.as_ref()),
            delivery_text(backend),
            backend.accounts.to_string(),
            backend.domains.to_string(),
        ]
    };
    context.output.print(&backends, || {
        let rows: Vec<_> = backends.iter().map(row).collect();
        let heads = ["NAME", "IMAP", "DELIVERY", "ACCOUNTS", "DOMAINS"];
        let empty =
            "There are no back ends. Add one: mailrook backend add old --imap old.example.org";
        table(&heads, &rows, empty)
    });
    Ok(())
}

/// Sends a request that returns a back end, and prints the back end followed by `footer`.
fn show(
    request: AdminCall<Box<BackendInfo>>,
    footer: &str,
    context: &Context,
) -> Result<(), CliError> {
    let is_new = matches!(request.request, AdminRequest::BackendAdd { .. });
    let backend = context.send(request)?;
    let mut result = json!(backend);
    if is_new {
        result["changed"] = json!(true);
    }
    let or = |text: &Option<String>, none: &str| text.as_deref().unwrap_or(none).to_owned();
    // XCLIENT is not sent over SMTP.
    let takes_xclient = backend.imap.is_some()
        || backend.pop3.is_some()
        || backend.managesieve.is_some()
        || matches!(backend.delivery, Some(BackendDeliveryTarget::Lmtp(_)));
    let client_address = match backend.client_address {
        ClientAddressMethod::Xclient if !takes_xclient => "-",
        ClientAddressMethod::Xclient => "xclient",
        ClientAddressMethod::ProxyProtocol => "proxy-protocol",
        ClientAddressMethod::Off => "off",
    };
    let verifies = if backend.verify_recipients { "yes" } else { "no" };
    let trusted = if backend.own_ca { "its own" } else { "the system's" };
    let rows = [
        ("name", backend.name.clone()),
        ("IMAP", server_text(backend.imap.as_ref())),
        ("POP3", server_text(backend.pop3.as_ref())),
        ("ManageSieve", server_text(backend.managesieve.as_ref())),
        ("delivery", delivery_text(&backend)),
        ("verify recipients", verifies.to_owned()),
        ("trusted CAs", trusted.to_owned()),
        ("TLS name", or(&backend.tls_name, "each server's host")),
        ("client address", client_address.to_owned()),
        ("login format", backend.login_format.clone()),
        ("credentials", or(&backend.credentials, "-")),
        ("accounts", backend.accounts.to_string()),
        ("domains", backend.domains.to_string()),
    ];
    context.output.print(&result, || {
        let lines = rows.map(|(name, value)| format!("{name:<19}{value}\n"));
        lines.concat() + footer
    });
    Ok(())
}

fn check(name: String, user: Option<Address>, context: &Context) -> Result<(), CliError> {
    let probes = context.send(AdminRequest::backend_check(name, user))?;
    let row = |probe: &BackendProbe| {
        let result = probe.error.as_deref().unwrap_or("ok").to_owned();
        vec![probe.service.clone(), probe.address.clone(), result]
    };
    context.output.print(&probes, || {
        let rows: Vec<_> = probes.iter().map(row).collect();
        let empty = "Nothing was checked: the primary of a backup MX is not probed.";
        table(&["SERVICE", "ADDRESS", "RESULT"], &rows, empty)
    });
    let errors = || probes.iter().filter_map(|probe| probe.error.as_deref());
    let hint = match probes.iter().any(|probe| probe.certificate_error) {
        true => {
            "; `backend set` takes a self-signed certificate with --ca-file, and a certificate's \
             name with --tls-name"
        }
        false => "",
    };
    match errors().count() {
        0 => Ok(()),
        failed => {
            Err(CliError::Refused(format!("{failed} of {} checks failed{hint}", probes.len())))
        }
    }
}

fn server_text(server: Option<&BackendServer>) -> String {
    server.map_or("-".to_owned(), ToString::to_string)
}

fn delivery_text(backend: &BackendInfo) -> String {
    match &backend.delivery {
        Some(BackendDeliveryTarget::Lmtp(server)) => format!("LMTP {server}"),
        Some(BackendDeliveryTarget::Smtp(server)) => format!("SMTP {server}"),
        Some(BackendDeliveryTarget::BackupMx(domain)) => format!("backup MX for {domain}"),
        None => "-".to_owned(),
    }
}
