//! Runs the steps of a setup. Each step may already have been completed or interrupted in an
//! earlier run.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::Command,
};

use mailrook_admin_cli::{CliError, backup_public_key};
use mailrook_net::privileges::{
    self as privileges, UnixIdentity, make_data_dir, make_open_folder, write_secret,
};
use mailrook_transport::JoinToken;

use super::{
    backup,
    certificate::{self, CertificateSource},
    configuration::{self, without_store_creation},
    files::free_name,
    machine::{self, ServerStarter, USER},
    plan::{FileChange, SetupGoal, SetupStep},
    secrets::Secret,
    temporary_server::{self, TemporaryServer},
};

/// Drop-in that lets the unit use a non-default data directory; see the comments in the unit.
const DROP_IN: &str = "/etc/systemd/system/mailrook.service.d/data-dir.conf";

/// Drop-in that lets the unit write backups to a directory.
const BACKUP_DROP_IN: &str = "/etc/systemd/system/mailrook.service.d/backup-dir.conf";

/// Inputs that the setup steps need in addition to the [`SetupGoal`].
pub struct StepContext<'a> {
    /// Text of the configuration, if it is to be written.
    pub text: &'a str,
    /// Key file whose public key the text still lacks.
    pub new_backup_key: Option<&'a Path>,
    /// Files to create.
    pub secrets: &'a [Secret],
    /// Path of this program.
    pub program: &'a Path,
    /// Token with which this machine joins a cluster.
    pub token: Option<&'a JoinToken>,
    /// Method of starting the server.
    pub starter: ServerStarter,
}

/// Runs one step, and returns the temporary server if the step started it.
pub fn carry_out(
    step: &SetupStep,
    wanted: &SetupGoal<'_>,
    means: &StepContext<'_>,
) -> Result<Option<TemporaryServer>, CliError> {
    let failed = |what: &str, path: &Path| {
        let what = format!("cannot {what} {}", path.display());
        move |error| CliError::Refused(explain(&what, &error))
    };
    let folder = certificate::folder(wanted.path);
    match step {
        SetupStep::MakeUser(name) => make_user(name, &wanted.config.data_dir)?,
        SetupStep::MakeCertificate => {
            make_certificate(wanted, means).map_err(failed("create a certificate in", &folder))?
        }
        SetupStep::TakeCertificate(lineage) => {
            let owner = owner(wanted, means.starter)?;
            certificate::take_certbots(lineage, wanted.path, means.program, owner.as_ref())
                .map_err(failed("copy the certificate to", &folder))?;
        }
        SetupStep::MakeBackupKey(path) => backup::make_key(means.program, path)?,
        SetupStep::PermitBackupDir(path) => {
            // A joining node must find the cluster's share, not a new local directory.
            if means.token.is_none() {
                let owner = owner(wanted, means.starter)?;
                make_data_dir(path, owner.as_ref()).map_err(failed("make", path))?;
            }
            if means.starter == ServerStarter::Systemd {
                let drop_in = Path::new(BACKUP_DROP_IN);
                write_drop_in(drop_in, &backup_drop_in(path)).map_err(failed("write", drop_in))?;
            }
        }
        SetupStep::WriteSecret(path) => {
            let owner = owner(wanted, means.starter)?;
            for Secret { content, .. } in means.secrets.iter().filter(|it| it.path == *path) {
                let folder = path.parent().map_or(Ok(()), make_open_folder);
                (folder.and_then(|()| write_secret(path, content, owner.as_ref())))
                    .map_err(failed("write", path))?;
            }
        }
        SetupStep::WriteConfiguration(path) => {
            match wanted.certificate {
                // An interrupted setup may not have made the key readable by the server's user.
                CertificateSource::Own => make_certificate(wanted, means)
                    .map_err(failed("create a certificate in", &folder))?,
                // The administrator's certificate, which root has put where this configuration
                // expects it.
                CertificateSource::Configured if wanted.file != FileChange::Amended => {
                    let owner = owner(wanted, means.starter)?;
                    certificate::give_key(&folder, owner.as_ref())
                        .map_err(failed("change the owner of the key in", &folder))?;
                }
                _ => {}
            }
            let mut text = means.text.to_owned();
            if let Some(file) = means.new_backup_key {
                let key = backup_public_key(&file.to_string_lossy())?;
                text = text.replace(backup::PLANNED_KEY, &key);
            }
            write(path, &text, wanted.file).map_err(failed("write", path))?;
        }
        SetupStep::FoundCluster => {
            temporary_server::run(mailrook(wanted, means).args(["cluster", "init"]))?
        }
        SetupStep::Join => join(wanted, means)?,
        SetupStep::PermitDataDir(path) => {
            // The unit creates only the default data directory.
            let owner = UnixIdentity::find(Some(USER)).map_err(CliError::Refused)?;
            make_data_dir(path, owner.as_ref()).map_err(failed("make", path))?;
            let drop_in = Path::new(DROP_IN);
            permit(path, drop_in).map_err(failed("write", drop_in))?;
        }
        SetupStep::StartService { restart } => temporary_server::start_service(*restart)?,
        SetupStep::StartForNow => {
            return TemporaryServer::start(means.program, wanted.path).map(Some);
        }
    }
    Ok(None)
}

/// Keeps a server that has its store from creating another one.
pub fn forbid_new_store(path: &Path) -> io::Result<()> {
    let Some(text) = without_store_creation(&configuration::read(path)?) else {
        return Ok(());
    };
    configuration::parse(&text, path).map_err(|error| io::Error::other(error.to_string()))?;
    write(&fs::canonicalize(path)?, &text, FileChange::Amended)
}

/// Adds a remedy to an error, where one is known.
fn explain(what: &str, error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free space on that disk, then run setup again"
        }
        io::ErrorKind::PermissionDenied => "; run setup as root: `sudo mailrook setup`",
        io::ErrorKind::ReadOnlyFilesystem => "; mount the file system read-write",
        io::ErrorKind::AlreadyExists => {
            "; another process has just created it: check it, then run setup again"
        }
        _ => "",
    };
    format!("{what}: {error}{remedy}")
}

/// User who must be able to read the server's key; `None` for this process's user.
fn owner(wanted: &SetupGoal<'_>, starter: ServerStarter) -> Result<Option<UnixIdentity>, CliError> {
    match user(wanted.config.user.as_deref(), starter) {
        Some(user) => UnixIdentity::find(Some(user)).map_err(CliError::Refused),
        None if privileges::is_root() => Ok(UnixIdentity::owner(&wanted.config.data_dir)),
        None => Ok(None),
    }
}

/// User that the server runs as, if known.
fn user(configured: Option<&str>, starter: ServerStarter) -> Option<&str> {
    // The unit names a user, too.
    configured.or((starter == ServerStarter::Systemd).then_some(USER))
}

fn make_certificate(wanted: &SetupGoal<'_>, means: &StepContext<'_>) -> io::Result<()> {
    let owner =
        owner(wanted, means.starter).map_err(|error| io::Error::other(error.to_string()))?;
    certificate::make_own(
        &certificate::folder(wanted.path),
        &wanted.config.hostname,
        &machine::addresses(),
        owner.as_ref(),
    )
}

fn make_user(name: &str, home: &Path) -> Result<(), CliError> {
    let mut command = Command::new("useradd");
    command.args(["--system", "--user-group", "--no-create-home", "--home-dir"]);
    command.arg(home).args(["--shell", "/usr/sbin/nologin", name]);
    temporary_server::run(&mut command).map_err(|error| {
        CliError::Refused(format!(
            "the user {name} does not exist and cannot be created ({error}); create it by hand, \
             then run setup again"
        ))
    })
}

fn mailrook(wanted: &SetupGoal<'_>, means: &StepContext<'_>) -> Command {
    let mut command = Command::new(means.program);
    command.arg("--config").arg(wanted.path);
    command
}

fn join(wanted: &SetupGoal<'_>, means: &StepContext<'_>) -> Result<(), CliError> {
    let Some(token) = means.token else {
        return Err(CliError::Refused("a token is needed to join".to_owned()));
    };
    // Passed on standard input, as every user of the machine can read a command's arguments.
    let mut command = mailrook(wanted, means);
    temporary_server::run_with_input(command.args(["node", "join", "-"]), token.encode().as_bytes())
}

/// Writes the configuration atomically.
pub fn write(path: &Path, text: &str, change: FileChange) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    make_open_folder(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    io::Write::write_all(&mut file, text.as_bytes())?;
    let permissions = fs::Permissions::from_mode(0o644);
    file.as_file().set_permissions(permissions)?;
    match (change, fs::metadata(path)) {
        (FileChange::Replaced, Ok(_)) => {
            fs::copy(path, free_name(path))?;
        }
        (FileChange::Amended, Ok(present)) => {
            file.as_file().set_permissions(present.permissions())?;
            chown(file.path(), Some(present.uid()), Some(present.gid()))?;
        }
        _ => {}
    }
    file.as_file().sync_all()?;
    match change {
        FileChange::Made => file.persist_noclobber(path),
        _ => file.persist(path),
    }
    .map_err(|error| error.error)?;
    fs::File::open(folder)?.sync_all()
}

fn permit(data_dir: &Path, drop_in: &Path) -> io::Result<()> {
    let path = unit_word(&data_dir.to_string_lossy());
    let text = format!(
        "# Written by `mailrook setup`: wait for the data directory to be mounted, and allow \
         writes to it.\n[Unit]\nRequiresMountsFor={path}\n[Service]\nReadWritePaths={path}\n"
    );
    write_drop_in(drop_in, &text)
}

/// Unlike `RequiresMountsFor`, this lets the server start if the mount fails.
fn backup_drop_in(repository: &Path) -> String {
    let folders = repository.ancestors().filter(|folder| folder.parent().is_some());
    format!(
        "# Written by `mailrook setup`: wait for the backup directory to be mounted, and allow \
         writes to it.\n[Unit]\nAfter={}\n[Service]\nReadWritePaths={}\n",
        Vec::from_iter(folders.map(mount_unit)).join(" "),
        unit_word(&format!("-{}", repository.display()))
    )
}

/// Name of the unit of a mount point: see "String escaping" in systemd.unit(5).
fn mount_unit(folder: &Path) -> String {
    let escape = |(at, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if at > 0 => ".".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(&byte) => char::from(byte).into(),
        _ => format!("\\x{byte:02x}"),
    };
    let path = folder.to_string_lossy();
    String::from_iter(path.trim_matches('/').bytes().enumerate().map(escape)) + ".mount"
}

/// systemd expands "%", and ends an unquoted path at a space.
fn unit_word(text: &str) -> String {
    format!("\"{}\"", text.replace('%', "%%"))
}

fn write_drop_in(drop_in: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(drop_in.parent().unwrap_or(Path::new("/")))?;
    fs::write(drop_in, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_is_never_overwritten_by_the_way() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("etc/mailrook.toml");
        let old = |name: &str| fs::read_to_string(path.with_file_name(name)).unwrap();
        write(&path, "one", FileChange::Made).unwrap();
        let error = write(&path, "two", FileChange::Made).unwrap_err();
        assert!(
            explain("cannot write it", &error).contains("; another process has just created it")
        );
        assert_eq!(old("mailrook.toml"), "one");
        for text in ["two", "three"] {
            write(&path, text, FileChange::Replaced).unwrap();
        }
        assert_eq!(old("mailrook.toml"), "three");
        assert_eq!(old("mailrook.toml.old"), "one");
        assert_eq!(old("mailrook.toml.old2"), "two");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        write(&path, "four", FileChange::Amended).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 3);
    }

    #[test]
    fn the_key_is_for_whom_the_server_runs_as() {
        assert_eq!(user(Some("mail"), ServerStarter::Systemd), Some("mail"));
        assert_eq!(user(None, ServerStarter::Systemd), Some("mailrook"));
        assert_eq!(user(None, ServerStarter::Nobody), None);
    }

    #[test]
    fn the_service_is_let_to_another_disk() {
        let folder = tempfile::tempdir().unwrap();
        let drop_in = folder.path().join("mailrook.service.d/data-dir.conf");
        permit(Path::new("/srv/mail 100%"), &drop_in).unwrap();
        let text = fs::read_to_string(&drop_in).unwrap();
        assert!(text.contains("\nReadWritePaths=\"/srv/mail 100%%\"\n"), "{text}");
        let text = backup_drop_in(Path::new("/mnt/my-nas/"));
        let lines =
            "After=mnt-my\\x2dnas.mount mnt.mount\n[Service]\nReadWritePaths=\"-/mnt/my-nas/\"";
        assert!(text.contains(lines), "{text}");
    }
}
