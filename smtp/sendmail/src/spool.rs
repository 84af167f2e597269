//! Spool for mail from local programs: written by `sendmail`, and picked up by the server when it
//! is running.
//!
//! Every local user may create a directory `SPOOL/UID`, but cannot read those of other users. The
//! spool is sticky, so users cannot remove each other's directories. It is also setgid, so files
//! belong to the server's group and the server can read them without root. A file's owner
//! identifies the submitting user, and cannot be forged.
//!
//! Each message is one file: a line of JSON ([`SpoolEnvelope`]) followed by the message. The file
//! is written under a name with a dot, synced and renamed, so a file without a dot is complete. The
//! server removes the file once the message is stored. A rejected message that cannot be returned
//! in a bounce is kept as `NAME.failed`.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use mailrook_net::privileges::sync_directory_entry;
use rustix::{
    fd::OwnedFd,
    fs::{
        Access, AtFlags, CWD, Dir, Mode, OFlags, accessat, fchmod, fstat, fsync, openat, renameat,
        statat, unlinkat,
    },
    process::{geteuid, umask},
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum number of pending messages per user. A runaway program cannot fill the disk, but a
/// mailing to all customers still fits while the server is down.
const MAILS_MAX: usize = 10_000;
const BYTES_MAX: u64 = 1 << 30;

/// Messages up to this size are accepted regardless of the space that failed messages take, so that
/// an oversized nightly report does not block the user's other mail.
const SMALL_MAIL_MAX: u64 = 1 << 20;

/// File name suffix of a rejected message that is kept.
pub const FAILED_SUFFIX: &str = ".failed";

/// Timeout for a full spool. A program that writes faster than the server picks up mail keeps
/// waiting, provided that at least one message is picked up within this time.
const FULL_PATIENCE: Duration = Duration::from_secs(5);

/// Interval between checks for free space in a full spool.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// Maximum length of the envelope line, which lists at most a thousand recipients.
const ENVELOPE_MAX: usize = 1 << 20;

/// Age at which an incomplete file is removed, because its writer must have died.
const UNFINISHED_AFTER: Duration = Duration::from_secs(86_400);

/// Age at which a pending message is reported as a problem. By then it has been deferred several
/// times.
const OVERDUE_AFTER: Duration = Duration::from_secs(3_600);

/// Mode of the spool directory: sticky and setgid. Everyone may enter and write, but only its owner
/// may list it.
const SPOOL_MODE: u32 = 0o3733;

/// Envelope of a spooled message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolEnvelope {
    /// Format version: 1, or 2 if `verify_only` is set, because an older server would otherwise
    /// deliver the message.
    pub version: u32,
    /// Envelope sender: an address, a local user name, or empty for `<>`.
    pub from: String,
    /// Recipients: addresses or local user names.
    pub to: Vec<String>,
    /// DSN parameters.
    #[serde(default)]
    pub dsn: DsnOptions,
    /// True to verify the recipients and mail the result, without delivering the message.
    #[serde(default)]
    pub verify_only: bool,
}

/// DSN parameters of a message (RFC 3461 §4), in SMTP syntax.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DsnOptions {
    /// NOTIFY, such as `SUCCESS,FAILURE`.
    pub notify: Option<String>,
    /// RET=HDRS. The default is the whole message, as programs keep no copy.
    pub headers_only: bool,
    /// ENVID, as xtext.
    pub envid: Option<String>,
}

impl DsnOptions {
    /// True unless the sender has turned bounces off.
    pub fn wants_bounce(&self) -> bool {
        self.notify.as_ref().is_none_or(|notify| notify.contains("FAILURE"))
    }
}

impl SpoolEnvelope {
    /// True if the envelope is within the length that the server reads.
    pub fn fits(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|line| line.len() < ENVELOPE_MAX)
    }
}

/// Reason why a message cannot be spooled.
#[derive(Debug, Error)]
pub enum SpoolError {
    /// Writing failed.
    #[error("cannot write to {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
    /// The spool directory does not belong to the server.
    #[error("{0} is not set up for this user; see the log of `mailrook serve` for instructions")]
    NotReady(PathBuf),
    /// The user has too much pending mail.
    #[error("this user has too much pending or failed mail in {0}: see `mailq`")]
    Full(PathBuf),
}

/// Creates the spool, or adopts one that root created, and transfers it to `owner`: the UID and GID
/// of the server's user.
pub fn make(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    let has_spool_mode = |data: fs::Metadata| data.is_dir() && data.mode() & 0o7777 == SPOOL_MODE;
    // The container image links to a directory on its volume, which may be empty. Root creates
    // nothing through a link.
    if path.is_symlink() && !path.try_exists()? && !geteuid().is_root() {
        return make(&path.with_file_name(fs::read_link(path)?), owner);
    }
    // A link to a spool that needs no change may be used.
    if path.is_symlink() && has_spool_mode(fs::metadata(path)?) {
        return Ok(());
    }
    DirBuilder::new().recursive(true).create(path)?;
    // The server's user may own the parent directory and replace the path at any time, so root
    // opens it once, without following a symlink, and works only through the descriptor.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let spool = File::from(openat(CWD, path, flags, Mode::empty())?);
    let is_roots = spool.metadata()?.uid() == 0;
    let is_unrelated = is_roots && !has_only_spool_entries(&spool)?;
    if let Some((uid, gid)) = owner.filter(|_| is_roots && !is_unrelated) {
        fchown(&spool, Some(uid), Some(gid))?;
        for user in users_in(&spool)? {
            user.set_group(gid)?;
        }
    }
    if has_spool_mode(spool.metadata()?) {
        return Ok(());
    }
    if is_unrelated {
        let problem = "the directory belongs to root and contains other files";
        return Err(io::Error::other(problem));
    }
    spool.set_permissions(Permissions::from_mode(SPOOL_MODE))
}

/// True if the directory contains only spool entries. This keeps a mistyped path from changing the
/// owner or mode of an unrelated directory.
fn has_only_spool_entries(spool: &File) -> io::Result<bool> {
    for entry in Dir::read_from(spool)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_builtin = matches!(&*name, "." | ".." | "lost+found");
        if name.parse::<u32>().is_err() && !is_builtin && !name.starts_with(ASIDE) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Writes a message to the spool. The message is on disk when this returns.
pub fn put(spool: &Path, envelope: &SpoolEnvelope, message: &[&[u8]]) -> Result<(), SpoolError> {
    let folder = spool.join(geteuid().as_raw().to_string());
    let at_fault = |error| SpoolError::Write { path: folder.clone(), error };
    // Without a umask, the modes below apply exactly.
    umask(Mode::empty());
    match DirBuilder::new().mode(0o770).create(&folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(at_fault(error)),
        Err(_) => {}
        Ok(()) => sync_directory_entry(&folder).map_err(at_fault)?,
    }
    let (above, own) = (fs::metadata(spool), fs::symlink_metadata(&folder));
    let (above, own) = (above.map_err(at_fault)?, own.map_err(at_fault)?);
    let is_read = own.gid() == above.gid() || own.uid() == above.uid();
    if !own.is_dir() || own.uid() != geteuid().as_raw() || !is_read {
        return Err(SpoolError::NotReady(folder));
    }
    let size = message.iter().map(|part| part.len() as u64).sum::<u64>();
    if !wait_for_room(&folder, size, MAILS_MAX, FULL_PATIENCE).map_err(at_fault)? {
        return Err(SpoolError::Full(folder));
    }
    write(&folder, envelope, message).map_err(at_fault)
}

/// Waits until a user's directory is below the given message limit. Fails if the server stops
/// picking up messages.
fn wait_for_room(
    folder: &Path,
    size: u64,
    mails_max: usize,
    patience: Duration,
) -> io::Result<bool> {
    let (mut least, mut since) = (usize::MAX, Instant::now());
    loop {
        let waiting = waiting(folder)?;
        let counted = waiting
            .iter()
            .filter(|(name, _)| size > SMALL_MAIL_MAX || !name.ends_with(FAILED_SUFFIX));
        let bytes = counted.map(|(_, bytes)| bytes).sum::<u64>();
        if waiting.len() < mails_max && bytes + size <= BYTES_MAX {
            return Ok(true);
        }
        if waiting.len() < least {
            (least, since) = (waiting.len(), Instant::now());
        } else if since.elapsed() >= patience {
            return Ok(false);
        }
        sleep(FULL_PAUSE);
    }
}

fn write(folder: &Path, envelope: &SpoolEnvelope, message: &[&[u8]]) -> io::Result<()> {
    let mut random = [0; 8];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let since = since.unwrap_or_default();
    let (ms, ns) = (since.as_millis(), since.subsec_nanos() % 1_000_000);
    // Names sort by the time of writing.
    let unique = u64::from_be_bytes(random) >> 20;
    let name = format!("{ms:014}-{ns:05x}{unique:011x}");
    let unfinished = folder.join(format!(".{name}"));
    let whole = folder.join(&name);
    let written = write_file(&unfinished, envelope, message)
        .and_then(|()| fs::rename(&unfinished, &whole))
        .and_then(|()| File::open(folder)?.sync_all());
    if written.is_err() {
        // The message was not acknowledged: the caller reports the error, and the user resends it.
        let _ = fs::remove_file(&unfinished);
        let _ = fs::remove_file(&whole);
    }
    written
}

fn write_file(path: &Path, envelope: &SpoolEnvelope, message: &[&[u8]]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o640).open(path)?;
    let mut line = serde_json::to_vec(envelope)?;
    line.push(b'\n');
    file.write_all(&line)?;
    for part in message {
        file.write_all(part)?;
    }
    file.sync_all()
}

/// Names and sizes of the messages in a user's directory.
fn waiting(folder: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut mails = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // The server may have picked up the file in the meantime.
        if let (Ok(name), Ok(data)) = (entry.file_name().into_string(), entry.metadata()) {
            mails.push((name, data.len()));
        }
    }
    mails.sort();
    Ok(mails)
}

/// Pending and failed messages of the current user, with their sizes.
pub fn own(spool: &Path) -> Vec<(String, u64)> {
    listed(&spool.join(geteuid().as_raw().to_string())).unwrap_or_default()
}

/// Pending and failed messages of all users, as paths relative to the spool, with their sizes.
///
/// # Errors
/// Only root and the server's user can read the spool.
pub fn all(spool: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut mails = Vec::new();
    for entry in fs::read_dir(spool)? {
        let entry = entry?;
        let uid = entry.file_name().to_string_lossy().parse::<u32>();
        if let (Ok(uid), true) = (uid, entry.file_type()?.is_dir()) {
            let of_user = listed(&entry.path())?.into_iter();
            mails.extend(of_user.map(|(name, size)| (format!("{uid}/{name}"), size)));
        }
    }
    mails.sort();
    Ok(mails)
}

fn listed(folder: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut mails = waiting(folder)?;
    mails.retain(|(name, _)| is_name(name.strip_suffix(FAILED_SUFFIX).unwrap_or(name)));
    Ok(mails)
}

/// The server's handle to a user's spool directory. It is held open, because the owner could
/// replace the path with another directory or a symlink.
pub struct UserSpoolFolder {
    folder: OwnedFd,
    /// User ID of the owner.
    pub uid: u32,
}

/// A message read from the spool.
#[derive(Debug)]
pub struct SpooledMail {
    pub envelope: SpoolEnvelope,
    /// The message, with CRLF line endings.
    pub message: Vec<u8>,
}

/// Name prefix given to spool entries that one user created under another user's ID.
const ASIDE: &str = ".not-of-";

/// Spool directories of all users who may have pending mail.
pub fn users(spool: &Path) -> io::Result<Vec<UserSpoolFolder>> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    users_in(&File::from(openat(CWD, spool, flags, Mode::empty())?))
}

fn users_in(spool: &File) -> io::Result<Vec<UserSpoolFolder>> {
    let mut users = Vec::new();
    for entry in Dir::read_from(spool)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().to_str() else {
            continue;
        };
        let aside = name.strip_prefix(ASIDE);
        let named = aside.map_or(name, |rest| rest.split('-').next().unwrap_or_default());
        let Ok(uid) = named.parse::<u32>() else {
            continue;
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder = openat(spool, name, flags, Mode::empty()).ok();
        match folder.filter(|folder| fstat(folder).is_ok_and(|data| data.st_uid == uid)) {
            // Include directories that were moved aside: the rename may have raced with a user
            // replacing the directory.
            Some(folder) => users.push(UserSpoolFolder { folder, uid }),
            None if aside.is_none() => put_aside(spool, name, uid),
            None => {}
        }
    }
    Ok(users)
}

/// State of the spool, for the node's status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpoolHealth {
    /// Number of failed messages.
    pub failed: usize,
    /// Number of messages that have been pending for more than an hour.
    pub overdue: usize,
    /// Reason why the spool, or a user's directory in it, cannot be read.
    pub unreadable: Option<String>,
}

impl SpoolHealth {
    /// Inspects the spool. A missing spool is not an error: `sendmail` fails in that case, so no
    /// mail is pending.
    pub fn read(spool: &Path, now: SystemTime) -> SpoolHealth {
        let mut health = SpoolHealth::default();
        if let Err(error) = health.count(spool, now)
            && error.kind() != io::ErrorKind::NotFound
        {
            health.unreadable = Some(error.to_string());
        }
        health
    }

    fn count(&mut self, spool: &Path, now: SystemTime) -> io::Result<()> {
        let is_overdue = |name: &&String| {
            let ms = name.get(..14).and_then(|ms| ms.parse().ok());
            let written = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.unwrap_or_default());
            now.duration_since(written).is_ok_and(|age| age > OVERDUE_AFTER)
        };
        for user in users(spool)? {
            // The check below reports unreadable directories.
            self.failed += user.failed_count().unwrap_or_default();
            self.overdue += user.mails().unwrap_or_default().iter().filter(is_overdue).count();
        }
        for entry in fs::read_dir(spool)? {
            let entry = entry?;
            if let Ok(uid) = entry.file_name().to_string_lossy().parse::<u32>()
                && entry.file_type()?.is_dir()
                && let Err(error) = fs::read_dir(entry.path())
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(io::Error::other(format!("directory {uid}: {error}")));
            }
        }
        Ok(())
    }
}

/// Renames a file or directory that one user created under another user's ID, because it would
/// block that user's mail.
fn put_aside(spool: &File, name: &str, uid: u32) {
    if statat(spool, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|data| data.st_uid != uid) {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let aside = format!("{ASIDE}{uid}-{}", since.unwrap_or_default().as_nanos());
        // An error means that the entry is already gone.
        let _ = renameat(spool, name, spool, aside);
    }
}

impl UserSpoolFolder {
    /// Names of the complete messages, oldest first.
    pub fn mails(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.folder)?.take(2 * MAILS_MAX) {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if is_name(&name) {
                names.push(name);
            } else if name.strip_prefix('.').is_some_and(is_name) {
                self.remove_unfinished(&name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Number of failed messages.
    pub fn failed_count(&self) -> io::Result<usize> {
        let mut count = 0;
        for entry in Dir::read_from(&self.folder)?.take(2 * MAILS_MAX) {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy();
            count += usize::from(name.strip_suffix(FAILED_SUFFIX).is_some_and(is_name));
        }
        Ok(count)
    }

    /// Changes the group of the directory and its messages to the server's group, which they
    /// inherit in a correctly configured spool.
    fn set_group(&self, gid: u32) -> io::Result<()> {
        for entry in Dir::read_from(&self.folder)?.take(2 * MAILS_MAX) {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if !is_name(name.strip_suffix(FAILED_SUFFIX).unwrap_or(&name)) {
                continue;
            }
            // This runs as root in a user's directory, so links to other users' files must not be
            // touched.
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let Ok(file) =
                openat(&self.folder, name.as_str(), flags, Mode::empty()).map(File::from)
            else {
                continue;
            };
            let data = file.metadata()?;
            if data.is_file() && data.uid() == self.uid && data.nlink() == 1 {
                fchown(&file, None, Some(gid))?;
            }
        }
        fchown(&self.folder, None, Some(gid))?;
        // Without setgid, new files would get their writer's group, and the server could not read
        // them.
        let mode = Mode::from_raw_mode(fstat(&self.folder)?.st_mode);
        Ok(fchmod(&self.folder, mode | Mode::SGID)?)
    }

    /// Size of a spooled message, including its envelope.
    pub fn size(&self, name: &str) -> io::Result<u64> {
        let data = statat(&self.folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(data.st_size.try_into().unwrap_or_default())
    }

    fn remove_unfinished(&self, name: &str) {
        let ms = name.get(1..15).and_then(|ms| ms.parse().ok());
        let begun = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.unwrap_or_default());
        if begun.elapsed().is_ok_and(|age| age > UNFINISHED_AFTER) {
            let _ = unlinkat(&self.folder, name, AtFlags::empty());
        }
    }

    /// Reads a message of at most `size_max` octets.
    ///
    /// # Errors
    /// Returns `InvalidData` if the file is permanently invalid.
    pub fn read(&self, name: &str, size_max: u64) -> io::Result<SpooledMail> {
        let wrong = |text: &str| io::Error::new(io::ErrorKind::InvalidData, text.to_owned());
        // A file that cannot be removed would be picked up repeatedly.
        let may_remove = Access::WRITE_OK | Access::EXEC_OK;
        accessat(&self.folder, ".", may_remove, AtFlags::empty())?;
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(&self.folder, name, flags, Mode::empty())?);
        let data = file.metadata()?;
        // A link to another user's file does not belong to this user.
        if !data.is_file() || data.uid() != self.uid || data.nlink() != 1 {
            return Err(wrong("not a regular file with a single link owned by the user"));
        }
        let whole_max = size_max + ENVELOPE_MAX as u64;
        let mut octets = Vec::new();
        file.take(whole_max + 1).read_to_end(&mut octets)?;
        let line = octets.iter().take(ENVELOPE_MAX).position(|b| *b == b'\n');
        let line = line.ok_or_else(|| wrong("the file has no envelope"))?;
        let envelope: SpoolEnvelope = serde_json::from_slice(&octets[..line])
            .map_err(|_| wrong("the file has no envelope"))?;
        if !matches!(envelope.version, 1 | 2) {
            return Err(io::Error::other("the file was written by a newer version"));
        }
        octets.drain(..=line);
        Ok(SpooledMail { envelope, message: octets })
    }

    /// Renames a message file, so that it is kept but not picked up again.
    pub fn keep_as_failed(&self, name: &str) -> io::Result<()> {
        renameat(&self.folder, name, &self.folder, format!("{name}{FAILED_SUFFIX}"))?;
        Ok(fsync(&self.folder)?)
    }

    /// Removes a message permanently.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        unlinkat(&self.folder, name, AtFlags::empty())?;
        Ok(fsync(&self.folder)?)
    }
}

fn is_name(name: &str) -> bool {
    let is_right = |byte: u8| byte.is_ascii_hexdigit() || byte == b'-';
    name.len() == 31 && name.bytes().all(is_right)
}

/// Looks up the name of a local user.
pub fn user_name(uid: u32) -> Option<String> {
    let user = nix::unistd::User::from_uid(nix::unistd::Uid::from_raw(uid));
    user.ok().flatten().map(|user| user.name)
}

/// Looks up the UID and GID of a local user.
pub fn user_ids(name: &str) -> io::Result<(u32, u32)> {
    let user = nix::unistd::User::from_name(name)?;
    let user = user.ok_or_else(|| io::Error::other(format!("there is no user {name:?}")))?;
    Ok((user.uid.as_raw(), user.gid.as_raw()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope() -> SpoolEnvelope {
        SpoolEnvelope {
            version: 1,
            from: "root".to_owned(),
            to: vec!["a@b.test".to_owned()],
            ..SpoolEnvelope::default()
        }
    }

    #[test]
    fn what_is_put_is_taken_once() {
        let folder = tempfile::tempdir().unwrap();
        let spool = folder.path().join("spool");
        make(&spool, None).unwrap();
        assert_eq!(fs::metadata(&spool).unwrap().mode() & 0o7777, SPOOL_MODE);
        put(&spool, &envelope(), &[b"A: 1\r\n", b"\r\n"]).unwrap();
        put(&spool, &envelope(), &[b"B: 2\r\n"]).unwrap();
        assert_eq!(own(&spool).len(), 2);
        let users = users(&spool).unwrap();
        let [user] = &users[..] else { panic!() };
        let mails = user.mails().unwrap();
        let read = user.read(&mails[0], 100).unwrap();
        assert_eq!((read.envelope, &*read.message), (envelope(), &b"A: 1\r\n\r\n"[..]));
        user.remove(&mails[0]).unwrap();
        assert_eq!(user.mails().unwrap(), mails[1..]);
    }

    #[test]
    fn links_and_rubbish_are_no_mail() {
        let folder = tempfile::tempdir().unwrap();
        make(&folder.path().join("s"), None).unwrap();
        let spool = folder.path().join("s");
        put(&spool, &envelope(), &[b"x"]).unwrap();
        let user = users(&spool).unwrap().remove(0);
        let name = user.mails().unwrap().remove(0);
        let own = spool.join(user.uid.to_string());
        let other = format!("{}0", &name[..30]);
        let other = if other == name { format!("{}1", &name[..30]) } else { other };
        fs::hard_link(own.join(&name), own.join(&other)).unwrap();
        let kind = |name: &str| user.read(name, 100).unwrap_err().kind();
        assert_eq!(kind(&name), io::ErrorKind::InvalidData);
        fs::remove_file(own.join(&other)).unwrap();
        std::os::unix::fs::symlink(own.join(&name), own.join(&other)).unwrap();
        assert!(user.read(&other, 100).is_err());
        fs::write(own.join(&name), "no envelope").unwrap();
        assert_eq!(kind(&name), io::ErrorKind::InvalidData);
    }

    #[test]
    fn who_writes_faster_than_the_server_reads_waits() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["a", "b"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        let path = folder.path().to_owned();
        let server = std::thread::spawn(move || {
            sleep(2 * FULL_PAUSE);
            fs::remove_file(path.join("a")).unwrap();
        });
        let has_room = |size, mails_max, patience| {
            wait_for_room(folder.path(), size, mails_max, patience).unwrap()
        };
        assert!(has_room(1, 2, FULL_PATIENCE));
        server.join().unwrap();
        assert!(!has_room(1, 1, FULL_PAUSE));
        assert!(!has_room(BYTES_MAX, 9, FULL_PAUSE));
    }

    #[test]
    fn nobody_takes_anothers_place() {
        let folder = tempfile::tempdir().unwrap();
        let other = folder.path().join((geteuid().as_raw() + 1).to_string());
        fs::write(&other, "").unwrap();
        assert!(users(folder.path()).unwrap().is_empty());
        assert!(fs::symlink_metadata(&other).is_err());
        std::os::unix::fs::symlink("/", &other).unwrap();
        assert!(users(folder.path()).unwrap().is_empty());
        assert!(fs::symlink_metadata(&other).is_err());
    }

    #[test]
    fn stored_envelopes_stay_readable() {
        let read = |line| serde_json::from_str::<SpoolEnvelope>(line).unwrap();
        assert_eq!(read(r#"{"version":1,"from":"root","to":["a@b.test"]}"#), envelope());
        let stored = r#"{"version":2,"from":"root","to":["a@b.test"],
            "dsn":{"notify":"NEVER","headers_only":true,"envid":"x"},"verify_only":true}"#;
        let expected = SpoolEnvelope {
            version: 2,
            dsn: DsnOptions {
                notify: Some("NEVER".to_owned()),
                headers_only: true,
                envid: Some("x".to_owned()),
            },
            verify_only: true,
            ..envelope()
        };
        assert_eq!(read(stored), expected);
    }

    #[test]
    fn a_failed_mail_is_listed_and_blocks_no_small_mail() {
        let folder = tempfile::tempdir().unwrap();
        let spool = folder.path().join("spool");
        make(&spool, None).unwrap();
        put(&spool, &envelope(), &[b"x"]).unwrap();
        let user = users(&spool).unwrap().remove(0);
        let name = user.mails().unwrap().remove(0);
        assert_eq!(user.failed_count().unwrap(), 0);
        user.keep_as_failed(&name).unwrap();
        assert_eq!(user.failed_count().unwrap(), 1);
        assert_eq!(user.mails().unwrap(), [""; 0]);
        let kept = format!("{}/{name}.failed", user.uid);
        assert_eq!(all(&spool).unwrap()[0].0, kept);
        let file = OpenOptions::new().write(true).open(spool.join(kept));
        file.unwrap().set_len(BYTES_MAX).unwrap();
        let own = spool.join(user.uid.to_string());
        let has_room = |size| wait_for_room(&own, size, MAILS_MAX, Duration::ZERO).unwrap();
        assert!(has_room(SMALL_MAIL_MAX) && !has_room(SMALL_MAIL_MAX + 1));
    }

    #[test]
    fn health_counts_overdue_mail_and_ignores_a_missing_spool() {
        let folder = tempfile::tempdir().unwrap();
        let spool = folder.path().join("spool");
        let now = SystemTime::now();
        assert_eq!(SpoolHealth::read(&spool, now), SpoolHealth::default());
        make(&spool, None).unwrap();
        put(&spool, &envelope(), &[b"x"]).unwrap();
        assert_eq!(SpoolHealth::read(&spool, now), SpoolHealth::default());
        assert_eq!(SpoolHealth::read(&spool, now + 2 * OVERDUE_AFTER).overdue, 1);
    }

    #[test]
    fn make_creates_the_target_of_a_dangling_link_unless_root() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("link");
        std::os::unix::fs::symlink("target", &link).unwrap();
        assert_eq!(make(&link, None).is_ok(), !geteuid().is_root());
        assert_eq!(link.is_dir(), !geteuid().is_root());
    }

    #[test]
    fn make_changes_nothing_through_a_symlink() {
        let folder = tempfile::tempdir().unwrap();
        let (link, target) = (folder.path().join("link"), folder.path().join("target"));
        fs::create_dir(&target).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let state = || {
            let data = fs::metadata(&target).unwrap();
            (data.uid(), data.gid(), data.mode())
        };
        let (before, server) = (state(), Some((70_001, 70_002)));
        make(&link, server).unwrap_err();
        assert_eq!(state(), before);

        make(&target, None).unwrap();
        let ready = state();
        make(&link, server).unwrap();
        assert_eq!(state(), ready);
    }

    #[test]
    #[ignore = "needs --system"]
    fn a_spool_of_root_is_taken_over_with_its_mail() {
        assert!(geteuid().is_root(), "[skip: needs root]");
        let folder = tempfile::tempdir().unwrap();
        let spool = folder.path().join("spool");
        let server = Some((70_001, 70_002));
        let owner = |path: &Path| fs::metadata(path).map(|of| (of.uid(), of.gid())).unwrap();
        // As after a plain `mkdir`: without setgid.
        fs::create_dir(&spool).unwrap();
        put(&spool, &envelope(), &[b"x"]).unwrap();
        fs::write(spool.join("passwd"), "").unwrap();
        let mode = || fs::metadata(&spool).unwrap().mode();
        let before = mode();
        make(&spool, server).unwrap_err();
        assert_eq!(mode(), before);
        assert_eq!(owner(&spool).0, 0, "a folder with other files is no spool");
        fs::remove_file(spool.join("passwd")).unwrap();
        make(&spool, server).unwrap();
        assert_eq!(owner(&spool), (70_001, 70_002));
        assert_eq!(owner(&spool.join("0")), (0, 70_002));
        put(&spool, &envelope(), &[b"y"]).unwrap();
        let mails = all(&spool).unwrap();
        let owners = mails.iter().map(|(name, _)| owner(&spool.join(name)));
        assert_eq!(owners.collect::<Vec<_>>(), [(0, 70_002); 2]);
    }
}
