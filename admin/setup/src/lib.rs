//! `mailrook setup`: prepares a new machine as a server, or as a node of a cluster.
//!
//! - `answers` validates the input, `questions` asks for what is missing.
//! - `console`, `web`, `backup` and `blocklists` add the optional parts, with their `secrets`.
//! - `machine` and `ports` examine the machine; `plan` derives the steps from that, and has no side
//!   effects.
//! - `steps` carries them out, with `configuration`, `certificate` and `temporary_server`;
//!   `site_settings` and `first_account` then fill the directory.
//! - `report` tells the administrator what to do next.
//!
//! Setup is idempotent: each step checks the current state first, so an interrupted setup can be
//! run again.
//!
//! *Architecture Invariant:* this crate never runs a server in its own process. It starts the
//! `mailrook` binary and talks to it through the admin socket.

mod answers;
mod backup;
mod blocklists;
mod certificate;
mod configuration;
mod console;
mod earlier_site;
mod files;
mod first_account;
mod join_token;
mod machine;
mod plan;
mod ports;
mod questions;
mod report;
mod secrets;
mod self_signed;
mod shared_settings;
mod site_settings;
mod standby;
mod steps;
mod temporary_server;
mod web;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use answers::{InvalidAnswer, ServiceAddress};
use backup::BackupOptions;
use blocklists::Blocklist;
use certificate::CertificateSource;
use clap::Args;
use configuration::{ConfigurationSettings, ExistingConfiguration};
use console::ConsoleAddress;
use machine::{MachineFacts, ServerStarter};
use mailrook_admin_api::{AdminClient, AdminRequest, Secret, Subsystem};
use mailrook_admin_cli::{CliError, Output, generate_password};
use mailrook_config::{
    self, Config, DEFAULT_DATA_DIR, DnsServerAddress, Environment, ListenAddress, SharedSettings,
};
use mailrook_control::{SharedSettingsError, fetch_shared_settings};
use mailrook_dns::{
    DnsName,
    dns_list::masked_zone,
    resolve::{LookupError, QueryType, open_resolver},
};
use mailrook_net::privileges::UnixIdentity;
use mailrook_net::{Certificates, is_public_address};
use mailrook_transport::JoinToken;
use mailrook_types::{Address, Domain};
use plan::{FileChange, Membership, SetupGoal, SetupRefusal, SetupStep};
use report::{SelfSignedCertificate, SetupReport};
use secrets::SecretSource;
use serde_json::json;
use steps::StepContext;
use tokio::{runtime::Runtime, time::timeout};
use zeroize::Zeroizing;

pub use join_token::read_token;
pub use self_signed::{CertificateSubject, SelfSignedCertificateFiles};

/// Names of the services that `dev` and `setup` open. `dev --base-port` numbers its ports in this
/// order, so new services go last.
pub const SERVICES: [&str; 11] = [
    "smtp",
    "submission",
    "submissions",
    "lmtp",
    "imap",
    "imaps",
    "pop3",
    "pop3s",
    "http",
    "https",
    "managesieve",
];

/// Maximum bytes read from a password file. Longer than any password; it guards against reading the
/// wrong file.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Timeout of the query that checks for a working DNS resolver.
const DNS_ANSWERS_WITHIN: Duration = Duration::from_secs(6);

/// Arguments of `mailrook setup`.
#[derive(Debug, Default, Args)]
#[command(
    after_help = "Examples:\n  mailrook setup\n  mailrook setup --host-name mail.example.org --account \
     alice@example.org --generate\n  printf %s \"$PASSWORD\" | mailrook setup --host-name \
     mail.example.org --account alice@example.org --password-file -\n  mailrook setup \
     --dry-run\n\nOn a terminal, prompts for missing values. If setup is interrupted, run it \
     again: it skips the completed steps.\n\nFor a cluster:\n  mailrook setup --cluster     on \
     the first machine, which may already have mail; then run `mailrook node token`\n  mailrook \
     setup --join -      on each additional machine; paste the token"
)]
pub struct SetupArgs {
    /// DNS name of this server, such as mail.example.org
    #[arg(long, value_name = "NAME")]
    host_name: Option<String>,
    /// First mail domain (default: the domain of --account)
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<String>,
    /// Address of the first account, such as alice@example.org
    #[arg(long, value_name = "ADDRESS")]
    account: Option<String>,
    /// Read the account's password from the first line of this file; - reads standard input
    #[arg(long, value_name = "FILE", conflicts_with = "generate")]
    password_file: Option<PathBuf>,
    /// Generate a password and print it
    #[arg(long)]
    generate: bool,
    /// Make this machine the first node of a cluster
    #[arg(long, conflicts_with = "join")]
    cluster: bool,
    /// Join a cluster with a token from `mailrook node token`; - reads it from standard input
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["domain", "account", "password_file", "generate"])]
    join: Option<String>,
    /// Address that other nodes connect to, such as 10.0.0.1 (default: the source address this
    /// machine uses to reach them)
    #[arg(long, value_name = "ADDRESS")]
    node_address: Option<String>,
    /// Listen address of a service, such as smtp=192.0.2.1:25, or pop3=none to disable the service
    #[arg(long, value_name = "SERVICE=ADDRESS", value_parser = ServiceAddress::parse)]
    listen: Vec<ServiceAddress>,
    /// Enable the web admin console on this address (*:8443 if omitted), also in an existing
    /// configuration; none leaves the console off without asking
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = console::DEFAULT_ADDRESS, value_parser = ConsoleAddress::parse)]
    console: Option<ConsoleAddress>,
    /// DNS blocklists to query, also in an existing configuration; none adds none without asking.
    /// Spamhaus is free only for low-volume, non-commercial use; --dry-run shows the terms
    #[arg(long, value_name = "NAME", value_enum, value_delimiter = ',')]
    blocklist: Vec<Blocklist>,
    /// Order certificates from Let's Encrypt or this ACME directory, accepting the CA's terms, also
    /// in an existing configuration; none skips the question
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = web::DEFAULT_CA, value_parser = web::parse_ca, conflicts_with = "join")]
    acme: Option<String>,
    /// Enable the webmail on this address (*:443 if omitted), also in an existing configuration;
    /// none skips the question
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = web::DEFAULT_WEBMAIL, value_parser = web::parse_webmail, conflicts_with = "join")]
    webmail: Option<ServiceAddress>,
    #[command(flatten)]
    backups: BackupOptions,
    /// Copy FILE to the missing file of this name that a setting needs, such as
    /// ldap-password=/root/secret
    #[arg(long, value_name = "NAME=FILE", value_parser = SecretSource::parse)]
    secret_file: Vec<SecretSource>,
    /// DNS resolver (default: the system's)
    #[arg(long, value_name = "ADDRESS")]
    dns_server: Vec<String>,
    /// Data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// User that the server runs as when started as root (default: mailrook)
    #[arg(long = "system-user", value_name = "NAME")]
    user: Option<String>,
    /// Replace an existing configuration file, keeping a copy of the old one
    #[arg(long)]
    overwrite: bool,
    /// Show the planned steps and configuration without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Directory of certbot's certificates
    #[arg(long, value_name = "DIR", default_value = "/etc/letsencrypt", hide = true)]
    letsencrypt: PathBuf,
}

/// Sets this machine up, with the configuration at `path`.
pub fn run(arguments: &SetupArgs, path: &Path, output: &Output) -> Result<(), CliError> {
    let refused = |error: io::Error| CliError::Refused(error.to_string());
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(refused)?;
    let token = arguments.join.as_deref().map(read_token).transpose()?;
    let setup = Setup {
        arguments,
        path: std::path::absolute(path).map_err(refused)?,
        program: std::env::current_exe().map_err(refused)?,
        output,
        can_ask: questions::can_ask() && !output.is_json(),
        runtime,
        token,
    };
    setup.run()
}

/// The first account and its domain.
struct FirstAccount {
    domain: Domain,
    address: Address,
}

/// A password to set.
struct ChosenPassword {
    secret: Secret,
    is_made_up: bool,
}

/// Configuration that setup will use, and the change to make to its file.
struct PlannedConfiguration {
    config: Config,
    text: String,
    file: FileChange,
    certificate: CertificateSource,
    account: Option<(FirstAccount, Option<ChosenPassword>)>,
    blocklists: Vec<Blocklist>,
    secrets: Vec<secrets::Secret>,
    new_backup_key: Option<PathBuf>,
    new_backup_dir: Option<PathBuf>,
}

impl PlannedConfiguration {
    fn kept(path: &Path, config: Config) -> Self {
        let certificate = CertificateSource::of(path, &config);
        PlannedConfiguration::new(config, String::new(), FileChange::Kept, certificate)
    }

    fn new(config: Config, text: String, file: FileChange, certificate: CertificateSource) -> Self {
        PlannedConfiguration {
            config,
            text,
            file,
            certificate,
            account: None,
            blocklists: Vec::new(),
            secrets: Vec::new(),
            new_backup_key: None,
            new_backup_dir: None,
        }
    }
}

struct Setup<'a> {
    arguments: &'a SetupArgs,
    path: PathBuf,
    program: PathBuf,
    output: &'a Output,
    /// True if setup can prompt the administrator on a terminal.
    can_ask: bool,
    runtime: Runtime,
    token: Option<JoinToken>,
}

impl Setup<'_> {
    fn run(&self) -> Result<(), CliError> {
        temporary_server::wait_for_former(&self.path)?;
        let planned = match ExistingConfiguration::at(&self.path) {
            ExistingConfiguration::Right(config) if !self.arguments.overwrite => {
                self.keep(*config)?
            }
            ExistingConfiguration::Wrong(why) if !self.arguments.overwrite => {
                let path = self.path.display();
                return Err(CliError::Refused(format!(
                    "{path} is invalid ({why}); fix it, or use --overwrite to write a new file \
                     and keep this one as {path}.old"
                )));
            }
            _ => self.begin()?,
        };
        for terms in blocklists::terms(&planned.blocklists) {
            self.say(&format!("Use the blocklist {terms}"));
        }
        let wanted = self.wanted(&planned);
        let (steps, machine) = self.decide(&wanted)?;
        if self.arguments.dry_run {
            self.show(&planned, &steps);
            return Ok(());
        }
        let means = StepContext {
            text: &planned.text,
            new_backup_key: planned.new_backup_key.as_deref(),
            secrets: &planned.secrets,
            program: &self.program,
            token: self.token.as_ref(),
            starter: machine.starter,
        };
        let mut temporary = None;
        for step in &steps {
            self.say(&step.to_string());
            temporary = steps::carry_out(step, &wanted, &means)?.or(temporary);
        }
        self.check_backup_dir(&planned);
        let mut report = SetupReport {
            backup_key: Some(self.backup_key_file()).filter(|file| file.exists()),
            host_name: planned.config.hostname.to_string(),
            config: self.path.clone(),
            runs: machine.runs || machine.starter == ServerStarter::Systemd,
            takes_nodes: self.arguments.cluster,
            console: console::url(&planned.config),
            self_signed: self_signed(&planned.config),
            ..SetupReport::default()
        };
        let mut is_backup_unanswered = false;
        if machine.runs || temporary.is_some() || machine.starter == ServerStarter::Systemd {
            let client = AdminClient::new(&planned.config.admin.socket);
            self.runtime
                .block_on(temporary_server::wait_until_ready(&client, temporary.as_mut()))?;
            self.forbid_new_store();
            if plan::needs_reload(&steps, &machine) {
                self.reload(&client, machine.starter)?;
            }
            if self.token.is_none() {
                let filter = self.add_site_settings(&client, &planned, machine.starter)?.filter;
                report.lacks_blocklists = filter.enabled && filter.list.is_empty();
                self.add_mail(&client, planned.account, &planned.config, &mut report)?;
                is_backup_unanswered = planned.config.backup.to.is_some()
                    && !self.look_for_earlier_site(&client, &mut report);
            } else if !planned.blocklists.is_empty() {
                self.add_site_settings(&client, &planned, machine.starter)?;
            }
            if steps.contains(&SetupStep::Join) {
                report.possible_primary = self.offer_standby(&client, &planned.config.cluster.name);
            }
        }
        if let Some(server) = temporary {
            server.stop();
            // A setting that awaited a restart applies when the real server starts.
            report.findings.retain(|found| found.subsystem != Some(Subsystem::Configuration));
        }
        self.output.print(&report, || report.text(&planned.config));
        if is_backup_unanswered {
            self.output.warn(&earlier_site::unanswered(&report.program()));
        }
        Ok(())
    }

    fn forbid_new_store(&self) {
        if let Err(error) = steps::forbid_new_store(&self.path) {
            self.output.warn(&format!(
                "cannot change {} ({error}); remove any `create = true` from [store], so that the \
                 server does not start empty if its disk is not mounted",
                self.path.display()
            ));
        }
    }

    /// Warns of a new repository to which the server probably cannot write.
    fn check_backup_dir(&self, planned: &PlannedConfiguration) {
        if let (Some(path), Some(user)) = (&planned.new_backup_dir, &planned.config.user)
            && UnixIdentity::owner(path).is_none_or(|owner| owner.name() != user)
        {
            self.output.warn(&format!(
                "{} is missing or does not belong to the user {user}, so backups may fail; mount \
                 it, give that user the same UID on all nodes, and restart the server",
                path.display()
            ));
        }
    }

    /// Makes a running server read its changed files, with a restart if necessary.
    fn reload(&self, client: &AdminClient, starter: ServerStarter) -> Result<(), CliError> {
        let reloaded = self.runtime.block_on(client.send(AdminRequest::reload()))?;
        if !reloaded.needs_restart.is_empty() && starter == ServerStarter::Systemd {
            let restart = SetupStep::StartService { restart: true };
            self.say(&restart.to_string());
            temporary_server::start_service(true)?;
            self.runtime.block_on(temporary_server::wait_until_ready(client, None))?;
        }
        Ok(())
    }

    /// Prints progress.
    fn say(&self, text: &str) {
        if !self.output.is_json() {
            self.output.raw(&format!("- {text}\n"));
        }
    }

    fn wanted<'b>(&'b self, planned: &'b PlannedConfiguration) -> SetupGoal<'b> {
        let secrets = planned.secrets.iter().map(|it| SetupStep::WriteSecret(it.path.clone()));
        SetupGoal {
            preparations: secrets
                .chain(planned.new_backup_dir.clone().map(SetupStep::PermitBackupDir))
                .chain(planned.new_backup_key.clone().map(SetupStep::MakeBackupKey))
                .collect(),
            path: &self.path,
            config: &planned.config,
            file: planned.file,
            certificate: planned.certificate.clone(),
            membership: match &self.token {
                Some(token) => Membership::Joins(token.cluster()),
                None if self.arguments.cluster => Membership::First,
                None => Membership::AsConfigured,
            },
        }
    }

    /// Derives the steps, and offers to stop programs that occupy the ports.
    fn decide(&self, wanted: &SetupGoal<'_>) -> Result<(Vec<SetupStep>, MachineFacts), CliError> {
        loop {
            let runs = self.runtime.block_on(temporary_server::runs(&wanted.config.admin.socket));
            let machine = MachineFacts::look(wanted, runs);
            let refusal = match plan::decide(wanted, &machine) {
                Ok(steps) => return Ok((steps, machine)),
                Err(refusal) => refusal,
            };
            let service = match &refusal {
                SetupRefusal::PortsTaken(taken) => {
                    taken.by.as_ref().and_then(|by| by.service.clone())
                }
                _ => None,
            };
            let can_stop = self.can_ask
                && machine.starter == ServerStarter::Systemd
                && !self.arguments.dry_run;
            match service {
                Some(service) if can_stop => {
                    let question = format!("{refusal}.\nStop and disable {service} now?");
                    if !questions::agrees(&question) {
                        return Err(CliError::Refused("nothing was set up".to_owned()));
                    }
                    temporary_server::systemctl(&["disable", "--now", &service])?;
                }
                _ => return Err(CliError::Refused(refusal.to_string())),
            }
        }
    }

    /// Returns the first option that disagrees with a configuration.
    fn conflicting_option(&self, config: &Config) -> Result<Option<&'static str>, CliError> {
        let (host_name, data_dir) = (self.host_name_argument()?, self.data_dir_argument()?);
        Ok(if host_name.is_some_and(|name| name != config.hostname) {
            Some("--host-name")
        } else if data_dir.is_some_and(|dir| dir != config.data_dir) {
            Some("--data-dir")
        } else {
            differing_option(self.arguments, config, mailrook_net::privileges::is_root())
        })
    }

    /// Refuses a new configuration in which a variable overrides an option, and warns of the
    /// other variables.
    fn check_variables(&self, config: &Config) -> Result<(), CliError> {
        let origins = Environment::of_process().origins();
        let variables = Vec::from_iter(origins.into_iter().map(|(_, name)| name)).join(", ");
        if variables.is_empty() {
            return Ok(());
        }
        if let Some(option) = self.conflicting_option(config)? {
            return Err(CliError::Refused(format!(
                "the environment ({variables}) conflicts with {option}; make them agree, or unset \
                 the variable"
            )));
        }
        self.output.warn(&format!(
            "the environment ({variables}) overrides {}, and is not saved in it; start the server \
             with the same variables",
            self.path.display()
        ));
        Ok(())
    }

    /// Plans a setup that keeps the existing configuration.
    fn keep(&self, config: Config) -> Result<PlannedConfiguration, CliError> {
        let arguments = self.arguments;
        let path = self.path.display();
        if let Some(option) = self.conflicting_option(&config)? {
            return Err(CliError::Refused(format!(
                "{path} already exists and conflicts with {option}; edit the file, omit {option}, \
                 or use --overwrite to replace the file"
            )));
        }
        let mut planned = PlannedConfiguration::kept(&self.path, config.clone());
        let is_of_cluster = arguments.cluster || self.token.is_some();
        if is_of_cluster && planned.config.cluster.listen.is_empty() {
            let unread = |error| CliError::Refused(format!("cannot read {path}: {error}"));
            let text = configuration::read(&self.path).map_err(unread)?;
            planned.text = configuration::with_cluster(&text, &self.node_address()?);
            planned.file = FileChange::Amended;
            planned.config = configuration::parse(&planned.text, &self.path).map_err(|error| {
                CliError::Refused(format!(
                    "cannot add the cluster settings to {path} ({error}); add `listen` to its \
                     [cluster] section by hand, then run setup again"
                ))
            })?;
        }
        if let Some(ConsoleAddress(Some(address))) = &arguments.console
            && planned.config.admin.listen_tls.is_empty()
        {
            self.add_console(&mut planned, address)?;
        }
        self.add_options(&mut planned, false)?;
        // The plan checks no ports of a running server, which would then fail to restart.
        plan::check_ports(&ports::closed_among_new(&planned.config, &config))
            .map_err(|refusal| CliError::Refused(refusal.to_string()))?;
        if self.token.is_none() && (arguments.account.is_some() || arguments.domain.is_some()) {
            planned.account = Some(self.first_account(&planned.config.hostname)?);
        }
        Ok(planned)
    }

    /// Plans a new configuration.
    fn begin(&self) -> Result<PlannedConfiguration, CliError> {
        let is_asked = self.can_ask
            && (self.arguments.host_name.is_none() || self.arguments.account.is_none());
        if is_asked {
            // Report blocking problems before prompting for anything.
            let example = Domain::parse("mail.example.org")
                .map_err(|error| CliError::Refused(error.to_string()))?;
            let planned = self.planned(&example)?;
            self.decide(&self.wanted(&planned))?;
        }
        let host_name = self.host_name()?;
        let account = match &self.token {
            Some(_) => None,
            None => Some(self.first_account(&host_name)?),
        };
        let mut planned = PlannedConfiguration { account, ..self.planned(&host_name)? };
        // A joining node needs only its host name.
        let has_prompted = is_asked && (self.token.is_none() || self.arguments.host_name.is_none());
        let console = match &self.arguments.console {
            Some(ConsoleAddress(address)) => address.clone(),
            None if has_prompted => console::offer(),
            None => None,
        };
        if let Some(address) = console {
            self.add_console(&mut planned, &address)?;
        }
        self.check_variables(&planned.config)?;
        if let Some(token) = &self.token {
            self.add_shared_settings(&mut planned, token, has_prompted)?;
        }
        // A joining node has the cluster's choices.
        self.add_options(&mut planned, has_prompted && self.token.is_none())?;
        Ok(planned)
    }

    /// Adds what the options or the answers ask for. New questions go last, for scripts' sake.
    fn add_options(
        &self,
        planned: &mut PlannedConfiguration,
        may_offer: bool,
    ) -> Result<(), CliError> {
        planned.blocklists = match self.arguments.blocklist.as_slice() {
            [] if may_offer => blocklists::offer(),
            chosen => chosen.to_vec(),
        };
        self.add_acme(planned, may_offer)?;
        self.add_webmail(planned, may_offer)?;
        self.add_backup(planned, may_offer)
    }

    /// Adds the cluster's settings to a new configuration.
    fn add_shared_settings(
        &self,
        planned: &mut PlannedConfiguration,
        token: &JoinToken,
        has_prompted: bool,
    ) -> Result<(), CliError> {
        let identity = mailrook_cluster::Node::read_identity(&planned.config.store_dir());
        let will_join = !self.arguments.dry_run && matches!(identity, Ok(None));
        let shared = match self.runtime.block_on(fetch_shared_settings(token)) {
            Ok(text) => toml::from_str::<SharedSettings>(&text).map_err(|error| error.to_string()),
            // The join would fail too, and the next run would keep a file without the settings.
            Err(SharedSettingsError::Failed(cause)) if will_join => {
                return Err(CliError::Refused(format!("cannot join: {cause}")));
            }
            Err(error) => Err(error.to_string()),
        };
        let warnings = match shared {
            Ok(shared) => {
                for (key, file) in &shared.files {
                    self.require_secret(planned, key, &self.path.with_file_name("").join(file))?;
                }
                let mut missing = Vec::new();
                for (name, value) in &shared.tables {
                    for (key, file) in mailrook_config::named_files(name, value) {
                        let file = PathBuf::from(file);
                        if !self.plan_secret(planned, &key, &file, has_prompted)? {
                            missing.push(file);
                        }
                    }
                }
                shared_settings::add(&mut planned.text, &self.path, shared, &missing)
            }
            Err(cause) => vec![format!(
                "cannot fetch the cluster's settings ({cause}); copy them from a member by hand"
            )],
        };
        for warning in warnings {
            self.output.warn(&warning);
        }
        planned.config = configuration::parse(&planned.text, &self.path)
            .map_err(|error| CliError::Refused(error.to_string()))?;
        planned.new_backup_dir = backup::directory(&planned.config).map(Path::to_owned);
        Ok(())
    }

    /// Adds the admin console to a configuration without one.
    fn add_console(
        &self,
        planned: &mut PlannedConfiguration,
        address: &ListenAddress,
    ) -> Result<(), CliError> {
        self.amend(planned, "admin.listen_tls", |text| console::enabled_in(text, address))
    }

    /// Adds the setting or table `name` to the planned text, even if the file was to be kept.
    fn amend(
        &self,
        planned: &mut PlannedConfiguration,
        name: &str,
        change: impl FnOnce(&str) -> String,
    ) -> Result<(), CliError> {
        let path = self.path.display();
        if planned.file == FileChange::Kept {
            planned.text = configuration::read(&self.path)
                .map_err(|error| CliError::Refused(format!("cannot read {path}: {error}")))?;
            planned.file = FileChange::Amended;
        }
        planned.text = change(&planned.text);
        planned.config = configuration::parse(&planned.text, &self.path).map_err(|error| {
            CliError::Refused(format!(
                "cannot add {name} to {path} ({error}); choose another value, or set it by hand"
            ))
        })?;
        Ok(())
    }

    fn planned(&self, host_name: &Domain) -> Result<PlannedConfiguration, CliError> {
        let arguments = self.arguments;
        let certificate = CertificateSource::find(&self.path, &arguments.letsencrypt, host_name);
        let is_of_cluster = arguments.cluster || self.token.is_some();
        let cluster_listen = is_of_cluster.then(|| self.node_address()).transpose()?;
        let data_dir = self.data_dir_argument()?;
        let settings = ConfigurationSettings {
            host_name,
            user: mailrook_net::privileges::is_root()
                .then(|| arguments.user.as_deref().unwrap_or(machine::USER)),
            data_dir: data_dir.as_deref().filter(|dir| *dir != Path::new(DEFAULT_DATA_DIR)),
            spool: configuration::spool(
                &self.path,
                data_dir.as_deref(),
                mailrook_net::privileges::is_root(),
            ),
            certificate: certificate.files(&self.path),
            listen: &arguments.listen,
            dns_servers: &arguments.dns_server,
            cluster_listen: cluster_listen.as_deref(),
        };
        let text = settings.text();
        let config = configuration::parse(&text, &self.path)
            .map_err(|error| CliError::Usage(error.to_string()))?;
        let file = if arguments.overwrite { FileChange::Replaced } else { FileChange::Made };
        Ok(PlannedConfiguration::new(config, text, file, certificate))
    }

    fn data_dir_argument(&self) -> Result<Option<PathBuf>, CliError> {
        let given = self.arguments.data_dir.as_ref();
        let absolute = given.map(std::path::absolute).transpose();
        absolute.map_err(|error| CliError::Usage(format!("--data-dir: {error}")))
    }

    fn host_name_argument(&self) -> Result<Option<Domain>, CliError> {
        let given = self.arguments.host_name.as_deref();
        given.map(answers::host_name).transpose().map_err(wrong("--host-name"))
    }

    fn host_name(&self) -> Result<Domain, CliError> {
        if let Some(name) = self.host_name_argument()? {
            return Ok(name);
        }
        let variable = std::env::var("MAILROOK__HOSTNAME").unwrap_or_default();
        if let Ok(name) = answers::host_name(&variable) {
            return Ok(name);
        }
        let own = machine::own_name();
        if self.can_ask {
            let of_domain = || Some(format!("mail.{}", self.domain_argument().ok()??));
            let proposal = own.as_ref().map(Domain::to_string).or_else(of_domain);
            return questions::ask("DNS name of this server", proposal, answers::host_name);
        }
        own.ok_or_else(|| {
            let text = "this machine has no fully qualified host name; specify its DNS name, such as \
             --host-name mail.example.org";
            CliError::Usage(text.to_owned())
        })
    }

    fn domain_argument(&self) -> Result<Option<Domain>, CliError> {
        let given = self.arguments.domain.as_deref();
        if let Some(domain) =
            given.map(answers::mail_domain).transpose().map_err(wrong("--domain"))?
        {
            return Ok(Some(domain));
        }
        let account = self.arguments.account.as_deref();
        Ok(account.and_then(answers::domain_of_account))
    }

    /// Determines the first account and, if it needs one, its password.
    fn first_account(
        &self,
        host_name: &Domain,
    ) -> Result<(FirstAccount, Option<ChosenPassword>), CliError> {
        let domain = match self.domain_argument()? {
            Some(domain) => domain,
            None if self.can_ask => {
                let proposal = Some(domain_of_host(host_name));
                questions::ask("Mail domain", proposal, answers::mail_domain)?
            }
            None => return Err(missing("--account alice@example.org")),
        };
        let check = |text: &str| answers::account(text, &domain);
        let address = match self.arguments.account.as_deref() {
            Some(account) => check(account).map_err(wrong("--account"))?,
            None if self.can_ask => {
                let login = machine::login_name().unwrap_or_else(|| "postmaster".to_owned());
                let proposal = check(&login).ok().map(|address| address.to_string());
                questions::ask("First account", proposal, check)?
            }
            None => return Err(missing(&format!("--account alice@{domain}"))),
        };
        let password = match self.arguments.dry_run {
            true => None,
            false => Some(self.password(&address)?),
        };
        Ok((FirstAccount { domain, address }, password))
    }

    fn password(&self, account: &Address) -> Result<ChosenPassword, CliError> {
        let typed = match &self.arguments.password_file {
            Some(file) => Some(read_password(file)?),
            None if self.arguments.generate => None,
            None if self.can_ask => questions::new_password(account)?,
            None => return Err(missing("--password-file FILE or --generate")),
        };
        let Some(password) = typed else {
            let made_up = generate_password().map_err(CliError::Refused)?;
            return Ok(ChosenPassword { secret: Secret::new(made_up), is_made_up: true });
        };
        answers::password(&password, account).map_err(|wrong| CliError::Usage(wrong.why))?;
        Ok(ChosenPassword { secret: Secret::new(password.as_str().to_owned()), is_made_up: false })
    }

    /// Address at which other nodes reach this one.
    fn node_address(&self) -> Result<String, CliError> {
        if let Some(address) = &self.arguments.node_address {
            return configuration::node_address(address).map_err(CliError::Usage);
        }
        let found = match &self.token {
            Some(token) => {
                token.addresses().iter().find_map(|member| machine::address_towards(member))
            }
            None => (machine::addresses().into_iter().next()).or_else(machine::interface_address),
        };
        let found = found.ok_or_else(|| {
            let text = "found no address of this machine that other nodes can reach; specify one, such as \
             --node-address 10.0.0.1";
            CliError::Refused(text.to_owned())
        })?;
        configuration::node_address(&found.to_string()).map_err(CliError::Refused)
    }

    /// Adds the first domain and account, and checks the DNS records.
    fn add_mail(
        &self,
        client: &AdminClient,
        account: Option<(FirstAccount, Option<ChosenPassword>)>,
        config: &Config,
        report: &mut SetupReport,
    ) -> Result<(), CliError> {
        let first = match account {
            Some(account) => Some(account),
            None => match self.runtime.block_on(first_account::first_domain(client))? {
                // Everything exists, and was reported before.
                Some((_, true)) if self.arguments.cluster => None,
                Some((domain, true)) => {
                    report.domain = Some(domain);
                    None
                }
                _ => Some(self.first_account(&config.hostname)?),
            },
        };
        if let Some((FirstAccount { domain, address }, Some(password))) = first {
            let is_new =
                self.runtime.block_on(first_account::has_account(client, &address))? != Some(true);
            if is_new && password.is_made_up {
                // Shown before it is set, so that it is known even if the setup is interrupted.
                self.show_password(&address, &password.secret);
            }
            self.say(&format!("Add the domain {domain}"));
            self.runtime.block_on(first_account::add_domain(client, &domain))?;
            self.say(&format!("Add the account {address}"));
            self.runtime.block_on(first_account::add_account(
                client,
                &address,
                &password.secret,
            ))?;
            if !is_new {
                self.say("The account already exists and keeps its password");
            }
            report.password =
                (is_new && password.is_made_up).then(|| password.secret.reveal().to_owned());
            (report.domain, report.account) = (Some(domain), Some(address));
        }
        if let Some(domain) = report.domain.clone() {
            // The account is ready and must be reported, whatever fails next.
            if let Err(error) = self.finish_domain(client, &domain, config, report) {
                report.not_examined = Some(format!(
                    "Some steps and checks did not complete ({error}). Run `mailrook doctor` to \
                     see what remains, and `mailrook domain dns {domain}` for the DNS records to \
                     publish."
                ));
            }
        }
        Ok(())
    }

    /// Prints a generated password, on standard error if the output is JSON.
    fn show_password(&self, account: &Address, password: &Secret) {
        let text = format!("Password for {account}: {}", password.reveal());
        match self.output.is_json() {
            // If it cannot be printed here, the report still has it.
            true => drop(writeln!(io::stderr(), "{text}")),
            false => self.say(&text),
        }
    }

    /// Generates a domain's DKIM keys if it has none, and checks its DNS records.
    fn finish_domain(
        &self,
        client: &AdminClient,
        domain: &Domain,
        config: &Config,
        report: &mut SetupReport,
    ) -> Result<(), CliError> {
        if !self.runtime.block_on(first_account::has_keys(client, domain))? {
            self.say(&format!("Generate DKIM keys for {domain}"));
            self.runtime.block_on(first_account::add_keys(client, domain))?;
        }
        self.say("Check DNS, ports and the certificate");
        let addresses: Vec<_> =
            machine::addresses().into_iter().filter(|ip| is_public_address(*ip)).collect();
        report.records = report::host_records(&config.hostname, &addresses);
        report.records.extend(self.runtime.block_on(first_account::records(client, domain))?);
        match self.runtime.block_on(dns_failure(config)) {
            None => {
                report.findings = self.runtime.block_on(first_account::findings(client, domain))?
            }
            why => report.not_examined = why,
        }
        Ok(())
    }

    /// Prints the steps without running them.
    fn show(&self, planned: &PlannedConfiguration, steps: &[SetupStep]) {
        let mut steps: Vec<String> = steps.iter().map(SetupStep::to_string).collect();
        if let Some((FirstAccount { domain, address }, _)) = &planned.account {
            steps.push(format!("Add the domain {domain}"));
            steps.push(format!("Add the account {address}"));
            steps.push(format!("Generate DKIM keys for {domain}"));
        }
        let mut text = planned.text.clone();
        for list in &planned.config.filter.list {
            text = text.replace(list.zone.as_str(), masked_zone(&list.zone).as_str());
        }
        let shown = json!({"steps": steps, "path": self.path, "configuration": text});
        self.output.print(&shown, || {
            let list: String = steps.iter().map(|step| format!("- {step}\n")).collect();
            match planned.file {
                FileChange::Kept => format!("Planned steps:\n{list}"),
                _ => {
                    format!("Planned steps:\n{list}\n{}:\n\n{text}", self.path.display())
                }
            }
        });
    }
}

/// Returns the first command-line option that conflicts with the existing configuration.
fn differing_option(arguments: &SetupArgs, config: &Config, is_root: bool) -> Option<&'static str> {
    let cluster = &config.cluster;
    let is_node_address = |text: &String| {
        configuration::node_address(text).is_ok_and(|address| {
            let is_listened_at = |wanted| cluster.listen.contains(&wanted);
            cluster.advertise == address || ListenAddress::parse(&address).is_ok_and(is_listened_at)
        })
    };
    let dns_servers = arguments.dns_server.iter();
    let dns_servers: Result<Vec<DnsServerAddress>, _> =
        dns_servers.map(|text| DnsServerAddress::parse(text)).collect();
    // Each option is paired with true if it is absent or agrees with the configuration.
    let options = [
        (
            "--blocklist",
            !arguments.blocklist.contains(&Blocklist::None) || config.filter.list.is_empty(),
        ),
        ("--console", arguments.console.iter().all(|console| console.fits(config))),
        ("--acme", arguments.acme.iter().all(|ca| web::ca_fits(ca, config))),
        (
            "--webmail",
            config.listen.https.is_empty()
                || ServiceAddress::are_in(arguments.webmail.as_slice(), &config.listen),
        ),
        ("--backup", arguments.backups.fit(config)),
        ("--listen", ServiceAddress::are_in(&arguments.listen, &config.listen)),
        (
            "--node-address",
            // A configuration without a cluster address adopts this one.
            cluster.listen.is_empty() || arguments.node_address.iter().all(is_node_address),
        ),
        (
            "--dns-server",
            arguments.dns_server.is_empty() || dns_servers.as_ref() == Ok(&config.dns.servers),
        ),
        (
            "--system-user",
            // Without root, the server runs as the user who starts it.
            !is_root || arguments.user.is_none() || arguments.user == config.user,
        ),
    ];
    let mut differing = options.into_iter().filter(|(_, is_right)| !is_right);
    differing.next().map(|(option, _)| option)
}

fn wrong(option: &'static str) -> impl Fn(InvalidAnswer) -> CliError {
    move |wrong| CliError::Usage(format!("{option}: {}", wrong.why))
}

fn missing(what: &str) -> CliError {
    CliError::Usage(format!("cannot prompt for missing values without a terminal; pass {what}"))
}

/// Derives the mail domain from a host name: `mail.example.org` gives `example.org`.
fn domain_of_host(host: &Domain) -> String {
    let name = host.as_str();
    match name.split_once('.') {
        Some((_, domain)) if domain.contains('.') => domain.to_owned(),
        _ => name.to_owned(),
    }
}

/// First line of a file, or of standard input.
fn read_password(file: &Path) -> Result<Zeroizing<String>, CliError> {
    let mut line = Zeroizing::new(String::new());
    let read = match file == Path::new("-") {
        true => io::stdin().lock().take(PASSWORD_BYTES_MAX).read_line(&mut line),
        false => File::open(file)
            .and_then(|file| BufReader::new(file.take(PASSWORD_BYTES_MAX)).read_line(&mut line)),
    };
    read.map_err(|error| {
        let file = file.display();
        CliError::Usage(format!(
            "cannot read the password from {file} ({error}); it must be the first line of the file"
        ))
    })?;
    let len = line.trim_end_matches(['\r', '\n']).len();
    line.truncate(len);
    Ok(line)
}

/// Returns the certificate if it is self-signed, in which case users must trust it manually.
fn self_signed(config: &Config) -> Option<SelfSignedCertificate> {
    let certificate = config.tls.certificate.first()?;
    let ca = certificate.chain.with_file_name("ca.pem");
    let certificates = Certificates::from_files(&config.certificate_files()).ok()?;
    let leaf = certificates.chain(Some(config.hostname.as_str())).first()?;
    let folder = certificate.chain.parent()?;
    let is_own = SelfSignedCertificateFiles::at(folder).chain == certificate.chain;
    (is_own && certificate::is_made_up(folder))
        .then(|| SelfSignedCertificate { sha256: certificate::fingerprint(leaf), ca })
}

/// Returns a message for the user if no DNS resolver responds.
async fn dns_failure(config: &Config) -> Option<String> {
    const REMEDY: &str = "outbound mail stays queued and DNS lookups fail until /etc/resolv.conf or [dns] servers \
     lists a working resolver. Fix that, then run `mailrook doctor`.";
    let resolver = match open_resolver(config.dns.resolver_settings(), config.dns.validation()) {
        Ok(resolver) => resolver,
        Err(error) => return Some(format!("No DNS resolver is available ({error}): {REMEDY}")),
    };
    let name = DnsName::parse(config.hostname.as_str()).ok()?;
    match timeout(DNS_ANSWERS_WITHIN, resolver.lookup(&name, QueryType::A)).await {
        // The `doctor` findings cover DNSSEC validation failures.
        Ok(Ok(_) | Err(LookupError::Bogus)) => None,
        Ok(Err(error)) if error.is_not_found() => None,
        Ok(Err(error)) => Some(format!("The DNS resolver does not respond ({error}): {REMEDY}")),
        Err(_) => Some(format!("The DNS resolver does not respond: {REMEDY}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_is_ignored_beside_a_configuration() {
        let text = "hostname = \"mail.example.org\"\nuser = \"mailrook\"\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"a.key\"\n\
                    [dns]\nservers = [\"192.0.2.53\"]\n";
        let parse = |more: &str| Config::parse(&format!("{text}{more}"), Path::new("/m.toml"));
        let alone = parse("").unwrap();
        let node = parse(
            "[cluster]\nlisten = [\"10.0.0.1:7424\"]\nadvertise = \"node1.example.org:7424\"\n",
        );
        let node = node.unwrap();
        let differs = |config, option: &str, value: &str| {
            let mut arguments = SetupArgs::default();
            match option {
                "--system-user" => arguments.user = Some(value.to_owned()),
                "--dns-server" => arguments.dns_server = vec![value.to_owned()],
                _ => arguments.node_address = Some(value.to_owned()),
            }
            differing_option(&arguments, config, true)
        };
        assert_eq!(differing_option(&SetupArgs::default(), &node, true), None);
        for (option, same, other) in [
            ("--system-user", "mailrook", "nobody"),
            ("--dns-server", "192.0.2.53:53", "192.0.2.54"),
            ("--node-address", "10.0.0.1", "10.0.0.2"),
        ] {
            assert_eq!(differs(&node, option, same), None, "{option}");
            assert_eq!(differs(&node, option, other), Some(option));
        }
        assert_eq!(differs(&alone, "--node-address", "10.0.0.2"), None);
    }

    #[test]
    fn a_hosts_domain_is_proposed() {
        for (host, domain) in [
            ("mail.example.org", "example.org"),
            ("example.org", "example.org"),
            ("a.mail.example.org", "mail.example.org"),
        ] {
            assert_eq!(domain_of_host(&Domain::parse(host).unwrap()), domain);
        }
    }
}
