//! Steps of a setup, derived from its goal and the machine's state, without side effects.
//!
//! The order of the steps lets an interrupted setup resume: the configuration is written after the
//! files that it refers to, and the store after the configuration.

use std::{
    fmt::{self, Display},
    path::{Path, PathBuf},
};

use mailrook_admin_cli::human_bytes;
use mailrook_config::{Config, DEFAULT_DATA_DIR};
use thiserror::Error;

use super::{
    certificate::CertificateSource,
    machine::{DataDirectoryState, MachineFacts, ServerStarter, SystemdService, USER},
    ports::{ClosedPort, ClosedPortCause, PortOwner},
};

/// Desired end state of a setup.
#[derive(Clone, Debug)]
pub struct SetupGoal<'a> {
    /// Path of the configuration, which may not exist yet.
    pub path: &'a Path,
    pub config: &'a Config,
    /// Change to the configuration file.
    pub file: FileChange,
    /// Certificate of the server.
    pub certificate: CertificateSource,
    /// Cluster membership of the server.
    pub membership: Membership,
    /// Steps that provide what the new settings need.
    pub preparations: Vec<SetupStep>,
}

impl SetupGoal<'_> {
    /// Returns the paths whose parent directories must be writable.
    pub fn written_paths(&self) -> Vec<PathBuf> {
        let has_certificate =
            matches!(self.certificate, CertificateSource::Own | CertificateSource::Configured);
        match self.file == FileChange::Kept && has_certificate {
            true => vec![self.config.store_dir()],
            false => vec![self.path.to_owned(), self.config.store_dir()],
        }
    }
}

/// Change to the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChange {
    /// The file is left unchanged.
    Kept,
    /// The file is created.
    Made,
    /// A setting is added to the file.
    Amended,
    /// The file is overwritten, as requested.
    Replaced,
}

/// Cluster membership of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// Unchanged by the setup.
    AsConfigured,
    /// First node of a new cluster.
    First,
    /// New node of the cluster with this ID.
    Joins(u128),
}

/// Step of a setup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetupStep {
    /// Creates the user that the server runs as.
    MakeUser(String),
    /// Creates a self-signed certificate.
    MakeCertificate,
    /// Copies certbot's certificate from this directory.
    TakeCertificate(PathBuf),
    /// Creates the key of the backups in this file.
    MakeBackupKey(PathBuf),
    /// Lets the service write to this backup repository.
    PermitBackupDir(PathBuf),
    /// Writes a secret, or another file that a setting names.
    WriteSecret(PathBuf),
    /// Writes the configuration.
    WriteConfiguration(PathBuf),
    /// Creates a cluster with this machine as its first node.
    FoundCluster,
    /// Joins a cluster.
    Join,
    /// Lets the service write to a data directory that is not the default one.
    PermitDataDir(PathBuf),
    /// Makes systemd start the server, now and at each boot.
    StartService {
        /// True if the server is already running and must load its new configuration.
        restart: bool,
    },
    /// Starts a temporary server that runs until setup ends.
    StartForNow,
}

impl Display for SetupStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SetupStep::MakeUser(name) => write!(f, "Create the system user {name} for the server"),
            SetupStep::MakeCertificate => f.write_str("Create a self-signed certificate"),
            SetupStep::TakeCertificate(lineage) => {
                write!(
                    f,
                    "Copy the certificate from {}, now and after each renewal",
                    lineage.display()
                )
            }
            SetupStep::MakeBackupKey(path) => write!(f, "Create the backup key {}", path.display()),
            SetupStep::WriteSecret(path) | SetupStep::WriteConfiguration(path) => {
                write!(f, "Write {}", path.display())
            }
            SetupStep::FoundCluster => {
                f.write_str("Create a cluster with this machine as its first node")
            }
            SetupStep::Join => f.write_str("Join the cluster"),
            SetupStep::PermitDataDir(path) | SetupStep::PermitBackupDir(path) => {
                write!(f, "Allow the service to write to {}", path.display())
            }
            SetupStep::StartService { restart: false } => {
                f.write_str("Start the server, and enable it at boot")
            }
            SetupStep::StartService { restart: true } => f.write_str("Restart the server"),
            SetupStep::StartForNow => f.write_str("Start a temporary server to complete the setup"),
        }
    }
}

/// Reason why setup cannot proceed. Each message includes a remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SetupRefusal {
    /// The current user lacks the required permissions.
    #[error("{0}; run setup as root: `sudo mailrook setup`")]
    NoRoot(String),
    /// Other programs use the ports.
    #[error(transparent)]
    PortsTaken(#[from] TakenPorts),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

/// Ports that another program uses.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct TakenPorts {
    /// The ports, with the services that need them.
    pub ports: Vec<(&'static str, u16)>,
    /// The process that holds the ports, if it can be identified.
    pub by: Option<PortOwner>,
}

impl Display for TakenPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.ports.iter().map(|(_, port)| port.to_string()).collect();
        let (ports, are) = match numbers.len() {
            1 => ("port", "is"),
            _ => ("ports", "are"),
        };
        write!(f, "{ports} {} {are} in use by ", numbers.join(", "))?;
        match &self.by {
            None => f.write_str("another program; stop it")?,
            Some(PortOwner { pid, name, service }) => {
                write!(f, "{name} (process {pid}); stop it")?;
                if let Some(service) = service {
                    write!(f, " permanently with `systemctl disable --now {service}`")?;
                }
            }
        }
        let service = self.ports.first().map_or("smtp", |(service, _)| *service);
        write!(f, ", or turn off this listener with {}=none", listen_option(service))
    }
}

/// Option that sets the address of a service.
fn listen_option(service: &str) -> String {
    match service {
        "console" | "acme" => format!("--{service}"),
        _ => format!("--listen {service}"),
    }
}

/// Computes the setup steps from the goal and the machine's state.
///
/// # Errors
/// Returns the reason why setup cannot proceed.
pub fn decide(
    wanted: &SetupGoal<'_>,
    machine: &MachineFacts,
) -> Result<Vec<SetupStep>, SetupRefusal> {
    check_permission(wanted, machine)?;
    check_data(wanted, machine)?;
    check_backup_dir(wanted, machine)?;
    if !machine.runs {
        check_ports(&machine.closed_ports)?;
    }
    let mut steps = Vec::new();
    if let Some(user) = &wanted.config.user
        && !machine.has_user
    {
        if user == "root" {
            let text = "the server does not run as root; choose an unprivileged system user";
            return Err(SetupRefusal::Other(text.to_owned()));
        }
        steps.push(SetupStep::MakeUser(user.clone()));
    }
    match &wanted.certificate {
        CertificateSource::Certbot(lineage) => {
            steps.push(SetupStep::TakeCertificate(lineage.clone()))
        }
        CertificateSource::Missing => steps.push(SetupStep::MakeCertificate),
        CertificateSource::Own | CertificateSource::Configured => {}
    }
    steps.extend(wanted.preparations.iter().cloned());
    if wanted.file != FileChange::Kept {
        steps.push(SetupStep::WriteConfiguration(wanted.path.to_owned()));
    }
    match (wanted.membership, &machine.data) {
        (Membership::First, DataDirectoryState::Nothing) => steps.push(SetupStep::FoundCluster),
        (Membership::Joins(_), DataDirectoryState::Nothing) => steps.push(SetupStep::Join),
        _ => {}
    }
    let is_written = wanted.file != FileChange::Kept;
    let reads_anew = machine.runs && is_written;
    match machine.starter {
        ServerStarter::Systemd => {
            let data_dir = &wanted.config.data_dir;
            if data_dir != Path::new(DEFAULT_DATA_DIR) {
                steps.push(SetupStep::PermitDataDir(data_dir.clone()));
            }
            let restart = match machine.service {
                SystemdService::Stopped => reads_anew,
                SystemdService::Starting => is_written,
                // A running server that does not respond on the socket uses an older configuration
                // with a different data directory.
                SystemdService::Started => is_written || !machine.runs,
            };
            steps.push(SetupStep::StartService { restart });
        }
        ServerStarter::Nobody if reads_anew => {
            let text = "the server is running and would keep its old configuration; run `mailrook stop`, \
             then run setup again";
            return Err(SetupRefusal::Other(text.to_owned()));
        }
        // A joining node needs no further steps, because the cluster already has the domains.
        ServerStarter::Nobody
            if machine.runs || matches!(wanted.membership, Membership::Joins(_)) => {}
        ServerStarter::Nobody => steps.push(SetupStep::StartForNow),
    }
    Ok(steps)
}

/// True if a running server must reload its configuration and certificates after the steps.
pub fn needs_reload(steps: &[SetupStep], machine: &MachineFacts) -> bool {
    let has_new_certificate = steps
        .iter()
        .any(|step| matches!(step, SetupStep::MakeCertificate | SetupStep::TakeCertificate(_)));
    // An interrupted setup may have changed the configuration.
    let may_be_behind = machine.starter == ServerStarter::Systemd;
    machine.runs
        && !steps.contains(&SetupStep::StartService { restart: true })
        && (has_new_certificate || may_be_behind)
}

fn check_permission(wanted: &SetupGoal<'_>, machine: &MachineFacts) -> Result<(), SetupRefusal> {
    let is_done = machine.runs && wanted.file == FileChange::Kept;
    if machine.is_root || is_done {
        return Ok(());
    }
    if let Some(folder) = &machine.closed_folder {
        let text = format!("this user may not write to {}", folder.display());
        return Err(SetupRefusal::NoRoot(text));
    }
    let mut closed = machine.closed_ports.iter();
    match closed.find(|closed| closed.cause == ClosedPortCause::Forbidden) {
        Some(ClosedPort { port, .. }) => {
            Err(SetupRefusal::NoRoot(format!("this user may not open port {port}")))
        }
        None => Ok(()),
    }
}

fn check_data(wanted: &SetupGoal<'_>, machine: &MachineFacts) -> Result<(), SetupRefusal> {
    let refused = |text: String| Err(SetupRefusal::Other(text));
    let data_dir = wanted.config.data_dir.display();
    match (&machine.data, wanted.membership) {
        (DataDirectoryState::Foreign(name), _) => refused(format!(
            "{data_dir} contains unrelated files ({name}); choose a new directory with --data-dir"
        )),
        (DataDirectoryState::Mail { cluster, has_joined }, Membership::Joins(joined)) => {
            match *cluster == joined && *has_joined {
                true => Ok(()),
                false => refused(format!(
                    "{data_dir} contains another server's mail, but a joining node must start empty; \
                 choose a new directory with --data-dir"
                )),
            }
        }
        (DataDirectoryState::Mail { .. }, _) if wanted.file == FileChange::Made => {
            refused(format!(
                "{data_dir} contains a mail store, but {} is missing; restore that file, use \
                 --overwrite to write a new one for this store, or choose a new directory with \
                 --data-dir",
                wanted.path.display()
            ))
        }
        (DataDirectoryState::Mail { .. }, _) => Ok(()),
        (DataDirectoryState::Nothing, Membership::AsConfigured)
            if !wanted.config.cluster.listen.is_empty() =>
        {
            refused(format!(
                "{} configures a cluster node, but this machine is not in a cluster yet; use \
                 --cluster to create one, or --join TOKEN",
                wanted.path.display()
            ))
        }
        // A standalone server, which `--cluster` may be about to convert.
        (DataDirectoryState::Nothing, Membership::AsConfigured | Membership::First)
            if !wanted.config.store.create
                && !machine.runs
                && (wanted.config.cluster.listen.is_empty()
                    || wanted.file == FileChange::Amended) =>
        {
            refused(format!(
                "there is no mail store in {data_dir}: is its disk mounted? If the data is lost, \
                 `mailrook recover` restores a backup. To start empty, set \
                 `create = true` in [store] of {} for one start",
                wanted.path.display()
            ))
        }
        (DataDirectoryState::Nothing, _) => {
            let disk = machine.disk;
            match disk.free_bytes < disk.needed_bytes {
                true => refused(format!(
                    "the disk of {data_dir} has {} free, but {} is required; free some space, or \
                     choose a directory on another disk with --data-dir",
                    human_bytes(disk.free_bytes),
                    human_bytes(disk.needed_bytes)
                )),
                false => Ok(()),
            }
        }
    }
}

fn check_backup_dir(wanted: &SetupGoal<'_>, machine: &MachineFacts) -> Result<(), SetupRefusal> {
    // The unit's `ProtectHome` and `PrivateTmp`.
    const HIDDEN: [&str; 4] = ["/home", "/root", "/tmp", "/var/tmp"];
    for step in &wanted.preparations {
        if let (SetupStep::PermitBackupDir(path), ServerStarter::Systemd) = (step, machine.starter)
            && let Some(hidden) = HIDDEN.iter().find(|hidden| path.starts_with(hidden))
        {
            return Err(SetupRefusal::Other(format!(
                "systemd hides {hidden} from the server; back up to a directory such as /mnt/backup"
            )));
        }
    }
    Ok(())
}

/// Refuses ports that cannot be opened.
pub fn check_ports(closed: &[ClosedPort]) -> Result<(), SetupRefusal> {
    // Mailrook's own service holds the ports while it starts or waits for another node.
    let is_own = |by: &Option<PortOwner>| {
        by.as_ref().is_some_and(|process| process.service.as_deref() == Some(USER))
    };
    let mut taken = closed.iter().filter_map(|closed| match &closed.cause {
        ClosedPortCause::Taken(by) if !is_own(by) => Some((closed, by)),
        _ => None,
    });
    if let Some((first, by)) = taken.next() {
        let others = taken.filter(|(_, other)| *other == by).map(|(closed, _)| closed);
        let ports = [first].into_iter().chain(others);
        return Err(SetupRefusal::PortsTaken(TakenPorts {
            ports: ports.map(|closed| (closed.service, closed.port)).collect(),
            by: by.clone(),
        }));
    }
    for ClosedPort { service, port, cause } in closed {
        let text = match cause {
            ClosedPortCause::Taken(_) => continue,
            ClosedPortCause::Forbidden => format!(
                "permission to open port {port} is denied, even for root; give this process the \
                 capability CAP_NET_BIND_SERVICE"
            ),
            ClosedPortCause::Other(why) => format!(
                "port {port} cannot be opened ({why}); specify an address of this machine, such \
                 as {}=192.0.2.1:{port}",
                listen_option(service)
            ),
        };
        return Err(SetupRefusal::Other(text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::machine::DiskSpace, *};

    const PATH: &str = "/etc/mailrook/mailrook.toml";

    fn config(more: &str) -> Config {
        let text = format!(
            "hostname = \"mail.example.org\"\nuser = \"mailrook\"\nstore.create = true\n{more}\n[[tls.certificate]]\nchain = \"a.pem\"\nkey = \"a.key\"\n"
        );
        Config::parse(&text, Path::new(PATH)).unwrap()
    }

    fn wanted(config: &Config) -> SetupGoal<'_> {
        SetupGoal {
            path: Path::new(PATH),
            config,
            file: FileChange::Made,
            certificate: CertificateSource::Missing,
            membership: Membership::AsConfigured,
            preparations: Vec::new(),
        }
    }

    /// A new machine with systemd.
    fn machine() -> MachineFacts {
        MachineFacts {
            is_root: true,
            closed_folder: None,
            has_user: false,
            closed_ports: Vec::new(),
            data: DataDirectoryState::Nothing,
            disk: DiskSpace { free_bytes: 20 << 30, needed_bytes: 1 << 30 },
            starter: ServerStarter::Systemd,
            service: SystemdService::Stopped,
            runs: false,
        }
    }

    fn write() -> SetupStep {
        SetupStep::WriteConfiguration(PATH.into())
    }

    fn refusal(wanted: &SetupGoal<'_>, machine: &MachineFacts) -> String {
        let text = decide(wanted, machine).unwrap_err().to_string();
        assert!(!text.contains('\n') && text.contains(';'), "{text}");
        text
    }

    fn taken(port: u16, service: &'static str, name: &str) -> ClosedPort {
        let by = PortOwner { pid: 812, name: name.to_owned(), service: Some(name.to_owned()) };
        ClosedPort { service, port, cause: ClosedPortCause::Taken(Some(by)) }
    }

    #[test]
    fn root_is_refused_as_the_system_user() {
        let mut config = config("");
        config.user = Some("root".to_owned());
        let refusal = decide(&wanted(&config), &machine()).unwrap_err();
        assert!(refusal.to_string().contains("unprivileged"), "{refusal}");
    }

    #[test]
    fn complete_configuration_may_be_read_only() {
        let config = config("");
        let mut goal = wanted(&config);
        goal.file = FileChange::Kept;
        assert_eq!(goal.written_paths()[0], Path::new(PATH));
        goal.certificate = CertificateSource::Configured;
        assert_eq!(goal.written_paths(), [config.store_dir()]);
        goal.file = FileChange::Amended;
        assert_eq!(goal.written_paths()[0], Path::new(PATH));
    }

    #[test]
    fn a_new_machine_gets_all_and_a_ready_one_nothing_new() {
        let config = config("");
        let start = SetupStep::StartService { restart: false };
        let all = [
            SetupStep::MakeUser("mailrook".to_owned()),
            SetupStep::MakeCertificate,
            write(),
            start.clone(),
        ];
        assert_eq!(decide(&wanted(&config), &machine()).unwrap(), all);

        // Interrupted after the certificate.
        let certificate = CertificateSource::Own;
        let half = MachineFacts { has_user: true, ..machine() };
        let goes_on = SetupGoal { certificate, ..wanted(&config) };
        assert_eq!(decide(&goes_on, &half).unwrap(), [write(), start.clone()]);

        let kept = SetupGoal {
            file: FileChange::Kept,
            certificate: CertificateSource::Configured,
            ..wanted(&config)
        };
        let data = DataDirectoryState::Mail { cluster: 7, has_joined: false };
        let ready = MachineFacts { has_user: true, runs: true, data, ..machine() };
        assert_eq!(decide(&kept, &ready).unwrap(), [start]);
        let by_hand = MachineFacts { starter: ServerStarter::Nobody, ..ready.clone() };
        assert!(decide(&kept, &by_hand).unwrap().is_empty());
        let stopped = MachineFacts { runs: false, ..by_hand };
        assert_eq!(decide(&kept, &stopped).unwrap(), [SetupStep::StartForNow]);

        let replaced = SetupGoal { file: FileChange::Replaced, ..kept };
        assert_eq!(
            decide(&replaced, &ready).unwrap(),
            [write(), SetupStep::StartService { restart: true }]
        );
    }

    #[test]
    fn a_service_gets_the_configuration_that_is_there() {
        let config = config("");
        let data = DataDirectoryState::Mail { cluster: 7, has_joined: false };
        let steps = |file, service, runs| {
            let wanted =
                SetupGoal { file, certificate: CertificateSource::Configured, ..wanted(&config) };
            let machine =
                MachineFacts { has_user: true, data: data.clone(), service, runs, ..machine() };
            let steps = decide(&wanted, &machine).unwrap();
            let reloads = needs_reload(&steps, &machine);
            (steps.last().cloned(), reloads)
        };
        let start = |restart| Some(SetupStep::StartService { restart });
        let (kept, replaced) = (FileChange::Kept, FileChange::Replaced);
        // With its old data directory, the server does not answer at the new socket.
        for runs in [true, false] {
            let restarted = (start(true), false);
            assert_eq!(steps(replaced, SystemdService::Started, runs), restarted);
        }
        assert_eq!(steps(replaced, SystemdService::Starting, false), (start(true), false));
        assert_eq!(steps(replaced, SystemdService::Stopped, false), (start(false), false));
        // An interrupted setup wrote the file.
        assert_eq!(steps(kept, SystemdService::Started, false), (start(true), false));
        assert_eq!(steps(kept, SystemdService::Started, true), (start(false), true));
        assert_eq!(steps(kept, SystemdService::Starting, false), (start(false), false));
    }

    #[test]
    fn certbots_certificate_and_another_disk_are_used() {
        let config = config("data_dir = \"/srv/mail\"");
        let lineage = PathBuf::from("/etc/letsencrypt/live/mail.example.org");
        let wanted = SetupGoal {
            certificate: CertificateSource::Certbot(lineage.clone()),
            ..wanted(&config)
        };
        let machine = MachineFacts { has_user: true, ..machine() };
        let steps = decide(&wanted, &machine).unwrap();
        let permit = SetupStep::PermitDataDir("/srv/mail".into());
        assert_eq!(
            steps,
            [
                SetupStep::TakeCertificate(lineage),
                write(),
                permit,
                SetupStep::StartService { restart: false }
            ]
        );
    }

    #[test]
    fn machines_become_a_cluster_once() {
        let config = config("[cluster]\nlisten = [\"10.0.0.1:7424\"]");
        let plain = wanted(&config);
        let machine = MachineFacts { has_user: true, starter: ServerStarter::Nobody, ..machine() };
        let after_writing = |membership, machine: &MachineFacts| {
            let wanted =
                SetupGoal { membership, certificate: CertificateSource::Own, ..plain.clone() };
            decide(&wanted, machine).map(|steps| steps[1..].to_vec())
        };
        assert_eq!(
            after_writing(Membership::First, &machine).unwrap(),
            [SetupStep::FoundCluster, SetupStep::StartForNow]
        );
        assert_eq!(after_writing(Membership::Joins(7), &machine).unwrap(), [SetupStep::Join]);
        assert!(refusal(&plain, &machine).contains("--join TOKEN"));

        let member = |cluster, has_joined| MachineFacts {
            data: DataDirectoryState::Mail { cluster, has_joined },
            ..machine.clone()
        };
        let kept = SetupGoal {
            file: FileChange::Kept,
            certificate: CertificateSource::Own,
            ..plain.clone()
        };
        let again = SetupGoal { membership: Membership::Joins(7), ..kept.clone() };
        assert!(decide(&again, &member(7, true)).unwrap().is_empty());
        assert!(refusal(&again, &member(8, true)).contains("another server"));
        assert!(refusal(&again, &member(8, false)).contains("another server"));

        // A single server keeps its mail.
        let first = SetupGoal { membership: Membership::First, file: FileChange::Amended, ..kept };
        assert_eq!(decide(&first, &member(7, false)).unwrap(), [write(), SetupStep::StartForNow]);
        let runs = MachineFacts { runs: true, ..member(7, false) };
        assert!(refusal(&first, &runs).contains("mailrook stop"));
        let by_systemd = MachineFacts { starter: ServerStarter::Systemd, ..runs };
        assert_eq!(
            decide(&first, &by_systemd).unwrap(),
            [write(), SetupStep::StartService { restart: true }]
        );
    }

    #[test]
    fn each_refusal_says_what_would_be_right() {
        let config = config("");
        let wanted = wanted(&config);
        let nobody =
            MachineFacts { is_root: false, closed_folder: Some("/etc".into()), ..machine() };
        assert_eq!(
            refusal(&wanted, &nobody),
            "this user may not write to /etc; run setup as root: `sudo mailrook setup`"
        );
        let closed = ClosedPort { service: "smtp", port: 25, cause: ClosedPortCause::Forbidden };
        let nobody =
            MachineFacts { closed_folder: None, closed_ports: vec![closed.clone()], ..nobody };
        assert!(refusal(&wanted, &nobody).contains("port 25; run setup as root"));
        let powerless = MachineFacts { is_root: true, ..nobody };
        assert!(refusal(&wanted, &powerless).contains("CAP_NET_BIND_SERVICE"));

        let closed_ports = vec![
            taken(25, "smtp", "exim4"),
            taken(143, "imap", "dovecot"),
            taken(587, "submission", "exim4"),
        ];
        let busy = MachineFacts { closed_ports, ..machine() };
        assert_eq!(
            refusal(&wanted, &busy),
            "ports 25, 587 are in use by exim4 (process 812); stop it permanently with `systemctl disable --now exim4`, or turn off this listener with --listen smtp=none"
        );
        let starting =
            MachineFacts { closed_ports: vec![taken(25, "smtp", "mailrook")], ..machine() };
        assert!(decide(&wanted, &starting).is_ok());

        let preparations = vec![SetupStep::PermitBackupDir("/tmp/backup".into())];
        let hidden = SetupGoal { preparations, ..wanted.clone() };
        assert!(refusal(&hidden, &machine()).contains("hides /tmp"));

        let full = MachineFacts {
            disk: DiskSpace { free_bytes: 5_000_000, needed_bytes: 600_000_000 },
            ..machine()
        };
        assert!(refusal(&wanted, &full).contains("has 5.0 MB free, but 600.0 MB is required"));
        let foreign =
            MachineFacts { data: DataDirectoryState::Foreign("Maildir".to_owned()), ..machine() };
        assert!(refusal(&wanted, &foreign).contains("(Maildir); choose a new directory"));
        let data = DataDirectoryState::Mail { cluster: 7, has_joined: false };
        let orphaned = MachineFacts { data, ..machine() };
        assert!(refusal(&wanted, &orphaned).contains("--overwrite"));
        let told = SetupGoal { file: FileChange::Replaced, ..wanted };
        assert!(decide(&told, &orphaned).is_ok());
    }
}
