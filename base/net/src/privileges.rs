//! Dropping root privileges. Root is needed only to bind ports below 1024; after that, the process
//! permanently switches to an unprivileged user. The data directory is created for that user and
//! checked with that user's permissions.
//!
//! This module deals with file owners and modes, never with file contents
//! or the configuration.

use std::{
    ffi::CString,
    fs, io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use nix::unistd::{Gid, Uid, User, initgroups, setresgid, setresuid};
use rustix::{
    fs::{Access, access, syncfs},
    io::Errno,
};

/// Unix user that the process switches to.
#[derive(Clone, Debug)]
pub struct UnixIdentity {
    name: String,
    uid: Uid,
    gid: Gid,
}

/// True if this process is root.
pub fn is_root() -> bool {
    Uid::effective().is_root()
}

impl UnixIdentity {
    /// Looks up the named user. Returns `None` if the process is already unprivileged.
    pub fn find(name: Option<&str>) -> Result<Option<UnixIdentity>, String> {
        match name {
            _ if !is_root() => Ok(None),
            None => Err("started as root without `user` in the configuration; set an unprivileged user to run \
             as after the ports are open, such as user = \"mailrook\" (adduser --system --group \
             mailrook)"
                .to_owned()),
            Some(name) => match User::from_name(name) {
                Ok(Some(user)) if user.uid.is_root() => Err(format!("the user {name:?} is root; choose an unprivileged user")),
                Ok(Some(user)) => Ok(Some(UnixIdentity { name: name.to_owned(), uid: user.uid, gid: user.gid })),
                Ok(None) => Err(format!("there is no user {name:?}; create it with: adduser --system --group {name}")),
                Err(error) => Err(format!("cannot look up the user {name:?}: {error}")),
            },
        }
    }

    /// Returns the owner of a data directory; the server runs as that user if the configuration
    /// specifies none. `None` if root owns the directory, or if it does not exist yet.
    pub fn owner(data_dir: &Path) -> Option<UnixIdentity> {
        let uid = Uid::from_raw(fs::metadata(data_dir).ok()?.uid());
        let user = User::from_uid(uid).ok()??;
        (!uid.is_root()).then_some(UnixIdentity { name: user.name, uid: user.uid, gid: user.gid })
    }

    /// Name of the user.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Makes the user the owner of a file that root created. Symbolic links are not followed.
    pub fn give(&self, path: &Path) -> io::Result<()> {
        std::os::unix::fs::lchown(path, Some(self.uid.as_raw()), Some(self.gid.as_raw()))
    }

    /// Switches all threads to this user, and verifies that root cannot be regained.
    pub fn assume(&self) -> Result<(), String> {
        let failed =
            |error: nix::Error| format!("cannot switch to the user {:?}: {error}", self.name);
        let name = CString::new(self.name.as_bytes())
            .map_err(|_| format!("{:?} is not a valid user name", self.name))?;
        initgroups(&name, self.gid).map_err(failed)?;
        setresgid(self.gid, self.gid, self.gid).map_err(failed)?;
        setresuid(self.uid, self.uid, self.uid).map_err(failed)?;
        if setresuid(Uid::from_raw(0), Uid::from_raw(0), Uid::from_raw(0)).is_ok() {
            return Err("the process could regain root privileges after dropping them".to_owned());
        }
        Ok(())
    }
}

/// Creates the data directory, inaccessible to others and owned by the server's user. An existing
/// directory is left unchanged, unless it is the root of a new file system.
pub fn make_data_dir(path: &Path, owner: Option<&UnixIdentity>) -> io::Result<()> {
    if path.is_dir() {
        return match owner {
            Some(owner) if is_roots_and_new(path)? => {
                fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
                owner.give(path)
            }
            _ => Ok(()),
        };
    }
    check_is_directory(path).map_err(io::Error::other)?;
    if let (Some(parent), Some(_)) = (path.parent(), owner) {
        make_open_folder(parent)?;
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    if let Some(owner) = owner {
        owner.give(path)?;
    }
    Ok(())
}

/// True if only root can write to the directory and it contains only entries that a new file system
/// has.
fn is_roots_and_new(path: &Path) -> io::Result<bool> {
    let folder = fs::metadata(path)?;
    let is_open = folder.mode() & 0o022 != 0;
    if folder.uid() != 0 || is_open {
        return Ok(false);
    }
    for entry in fs::read_dir(path)? {
        if entry?.file_name() != "lost+found" {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Creates a directory and its parents, owned by root and searchable by everyone. With root's
/// umask, the server's user might not be able to reach the directories below.
pub fn make_open_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        make_open_folder(parent)?;
    }
    fs::create_dir(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    sync_directory_entry(path)
}

/// Atomically writes a file that only its owner can read. The owner defaults to this process's
/// user.
pub fn write_secret(path: &Path, content: &[u8], owner: Option<&UnixIdentity>) -> io::Result<()> {
    let new = path.with_extension("new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    io::Write::write_all(&mut file, content)?;
    if let Some(owner) = owner {
        owner.give(&new)?;
    }
    file.sync_all()?;
    fs::rename(&new, path)?;
    sync_directory_entry(path)
}

/// Makes the name of a new or renamed file or directory durable, which syncing the file itself does
/// not guarantee (fsync(2)).
///
/// Syncs the whole file system if this user may not read the parent directory, or if directories
/// cannot be synced there.
pub fn sync_directory_entry(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied};
    let path = std::path::absolute(path)?;
    let parent = fs::File::open(path.parent().unwrap_or(&path));
    match parent.and_then(|parent| parent.sync_all()) {
        Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput) => {
            syncfs(fs::File::open(&path)?).map_err(io::Error::from)
        }
        synced => synced,
    }
}

/// Subdirectories of the data directory that only the server writes. Other files there belong to
/// the administrator.
const OWN: [&str; 2] = ["store", "cluster"];
/// Directories that are not checked: quarantined data is for administrators, and `lost+found`
/// belongs to the file system.
const OTHERS: [&str; 2] = ["quarantine", "lost+found"];
/// Maximum depth of the check, as in `store/groups/3/state-1`. Files below that are checked when
/// they are opened.
const DEPTH_MAX: usize = 4;

/// Checks that neither the data directory nor any of its ancestors is a file.
pub fn check_is_directory(data_dir: &Path) -> Result<(), String> {
    let is_file = |path: &&Path| fs::metadata(path).is_ok_and(|found| !found.is_dir());
    match data_dir.ancestors().find(is_file) {
        Some(file) => {
            Err(format!("{} is not a directory; choose another data_dir", file.display()))
        }
        None => Ok(()),
    }
}

/// Checks that this process's user can use the data directory. The error names the owner and a
/// remedy.
pub fn check_data_dir(path: &Path) -> Result<(), String> {
    let mut above: Vec<&Path> = path.ancestors().skip(1).collect();
    above.reverse();
    for parent in above {
        if access(parent, Access::EXEC_OK) == Err(Errno::ACCESS) {
            return Err(format!(
                "the user {} cannot reach the data directory {}: no permission to enter {} ({}); \
                 run chmod a+x {}, or choose another location if systemd hides this one \
                 (ProtectHome=)",
                own_name(),
                path.display(),
                parent.display(),
                whose(parent),
                parent.display()
            ));
        }
    }
    check_own(path, path)?;
    for name in OWN {
        check_below(path, &path.join(name), DEPTH_MAX)?;
    }
    Ok(())
}

fn check_below(data_dir: &Path, path: &Path, depth: usize) -> Result<(), String> {
    if OTHERS.iter().any(|name| path.ends_with(name)) {
        return Ok(());
    }
    check_own(data_dir, path)?;
    if depth == 0 {
        return Ok(());
    }
    // Missing directories are created later, and a file has no entries to check.
    let Ok(entries) = fs::read_dir(path) else {
        return Ok(());
    };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            check_below(data_dir, &entry.path(), depth - 1)?;
        }
    }
    Ok(())
}

fn check_own(data_dir: &Path, path: &Path) -> Result<(), String> {
    let wanted = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    let (user, shown) = (own_name(), data_dir.display());
    match access(path, wanted) {
        Err(Errno::ACCESS) => Err(format!(
            "the user {user} cannot write to {} ({}); if the data directory belongs to this \
             server, run: chown -R {user}: {shown}",
            path.display(),
            whose(path)
        )),
        Err(Errno::ROFS) => Err(format!(
            "{} is read-only; under systemd, allow writes with ReadWritePaths={shown}",
            path.display()
        )),
        // Other errors are reported when the file is opened.
        _ => Ok(()),
    }
}

fn own_name() -> String {
    name_of(Uid::effective())
}

fn name_of(uid: Uid) -> String {
    match User::from_uid(uid) {
        Ok(Some(user)) => user.name,
        _ => uid.to_string(),
    }
}

/// Describes the owner and mode, such as `owner root, mode 0700`.
fn whose(path: &Path) -> String {
    match fs::metadata(path) {
        Ok(of) => {
            let owner = name_of(Uid::from_raw(of.uid()));
            format!("owner {owner}, mode {:04o}", of.mode() & 0o7777)
        }
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_becomes_the_user_reaches_the_directory() {
        let folder = tempfile::tempdir().unwrap();
        let own = UnixIdentity { name: own_name(), uid: Uid::effective(), gid: Gid::effective() };
        let data = folder.path().join("srv/mail/mailrook");
        make_data_dir(&data, Some(&own)).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        assert_eq!(mode(&folder.path().join("srv")), 0o755);
        assert_eq!(mode(&folder.path().join("srv/mail")), 0o755);
        assert_eq!(mode(&data), 0o700);
        assert_eq!(check_data_dir(&data), Ok(()));
    }

    #[test]
    fn bare_file_name_is_synced_in_the_working_directory() {
        sync_directory_entry(Path::new("Cargo.toml")).unwrap();
        assert!(sync_directory_entry(Path::new("missing/Cargo.toml")).is_err());
    }

    #[test]
    #[ignore = "needs --system"]
    fn a_new_disk_is_given_to_the_user() {
        assert!(is_root(), "[skip: needs root]");
        let nobody = UnixIdentity::find(Some("nobody")).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let made = |name: &str, mode, holds: &str| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.join(holds)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            make_data_dir(&path, nobody.as_ref()).unwrap();
            let of = fs::metadata(path).unwrap();
            (of.uid() != 0, of.mode() & 0o777)
        };
        assert_eq!(made("disk", 0o755, "lost+found"), (true, 0o700));
        assert_eq!(made("empty", 0o755, ""), (true, 0o700));
        assert_eq!(made("others", 0o755, "Maildir"), (false, 0o755));
        assert_eq!(made("of a group", 0o770, ""), (false, 0o770));
    }
}
