//! Reads the messages of one folder, while a server may still be renaming them.

use std::{
    collections::HashMap,
    ffi::{OsStr, OsString},
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use mailrook_mime::{normalize_message, to_crlf};
use mailrook_types::{Timestamp, Uid, UidValidity};

use super::{
    DETAILS_FILE, acl,
    file_name::{self, FLAG_LETTERS},
    keywords,
    uid_list::{Numbers, UidList},
};
use crate::{
    Entry, Folder, FolderReader, Message, Problem, SpillMap, files, manifest::MessageDetails,
    message::dovecot_uidl, read_decompressed,
};

/// Maximum size of a compressed message: five times what the largest providers accept, and little
/// enough that a decompression bomb does no harm.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Maximum time between creating a message's file and its last write. A later mtime comes from
/// copying the file.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(3600);

/// Paths of message files relative to their folder, by unique name. Careless copies leave several
/// files with one unique name.
type Listing = SpillMap<Vec<OsString>>;

struct Reader {
    directory: PathBuf,
    /// UID and POP3 metadata, unique name and path of the unread messages, by [`reading_order`].
    pending: SpillMap<(Numbers, String, OsString)>,
    /// Second directory listing, taken after a file turned out to have been renamed.
    relisted: Option<Listing>,
    /// UIDVALIDITY, if Dovecot derives UIDLs from it.
    uidl_validity: Option<UidValidity>,
    letters: HashMap<char, String>,
    courier_keywords: SpillMap<Vec<String>>,
    /// [`MessageDetails`] of each exported message, in JSON.
    details: SpillMap<String>,
}

/// Opens the folder in `directory`.
pub(crate) fn open_folder(directory: &Path) -> Result<FolderReader, Problem> {
    let mut warnings = Vec::new();
    // The files come first, so that the UID list has every file that the server has seen.
    let mut listing = list(directory)?;
    let uids = UidList::read(directory, &mut warnings)?;
    let letters = keywords::read_dovecot(directory)?;
    let details = read_details(directory)?;
    let acl = acl::read(directory, &mut warnings).unwrap_or_else(|problem| {
        warnings.push(problem);
        Vec::new()
    });
    if letters.len() == 26 && details.is_none() {
        warnings.push(Problem::at(
            directory,
            "the folder uses all 26 keyword letters, and Dovecot keeps any further keywords only in its index; `mailrook migrate` copies them over IMAP",
        ));
    }

    let mut pending = SpillMap::default();
    let mut has_unknown_letters = false;
    while let Some((unique, paths)) = listing.pop_first()? {
        let mut numbers = uids.messages.get(&unique)?;
        let unique = String::from_utf8_lossy(&unique);
        for path in paths {
            let is_unknown =
                |letter: char| letter.is_ascii_lowercase() && !letters.contains_key(&letter);
            has_unknown_letters |= flag_letters(path.as_ref()).contains(is_unknown);
            let numbers = numbers.take().unwrap_or_default();
            let key = reading_order(numbers.uid, &unique, &path);
            pending.insert(&key, (numbers, unique.to_string(), path))?;
        }
    }
    if has_unknown_letters {
        let reason = "some keyword letters in the file names are not listed here, and are skipped";
        warnings.push(Problem::at(&directory.join(keywords::DOVECOT_FILE), reason));
    }

    let reader = Reader {
        directory: directory.to_owned(),
        pending,
        relisted: None,
        uidl_validity: uids.validity.filter(|_| uids.is_dovecot && details.is_none()),
        letters,
        courier_keywords: keywords::read_courier(directory)?,
        details: details.unwrap_or_default(),
    };
    Ok(FolderReader {
        folder: Folder { special_use: None, uid_validity: uids.validity, uid_next: uids.next, acl },
        entries: Box::new(warnings.into_iter().map(Entry::Warning).chain(reader)),
    })
}

/// Sort key of a file: files with a UID sort first, by UID; the rest by creation time and name.
fn reading_order(uid: Option<Uid>, unique: &str, path: &OsStr) -> Vec<u8> {
    if let Some(uid) = uid {
        return [&[0][..], &uid.get().to_be_bytes()].concat();
    }
    let created = file_name::creation_time(unique).map_or(0, Timestamp::as_secs);
    let (unique, path) = (unique.as_bytes(), path.as_encoded_bytes());
    [&[1][..], &created.to_be_bytes(), unique, &[0], path].concat()
}

impl Iterator for Reader {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let (numbers, unique, path) = match self.pending.pop_first() {
            Ok(first) => first?.1,
            Err(problem) => return Some(self.abort(problem)),
        };
        let mut path = PathBuf::from(path);
        let file = self.open(&unique, &mut path);
        let message =
            file.and_then(|file| self.read(&file, numbers, &unique, &flag_letters(&path)));
        let path = self.directory.join(path);
        Some(match message {
            Ok(message) => Entry::Message(path.display().to_string(), message),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Entry::Failed(Problem::at(
                &path,
                "the message was moved or deleted during the import",
            )),
            // The listing or an index has failed, as it would for the other messages.
            Err(error) => match error.downcast() {
                Ok(problem) => self.abort(problem),
                Err(error) => Entry::Failed(Problem::at(&path, error)),
            },
        })
    }
}

impl Reader {
    fn abort(&mut self, problem: Problem) -> Entry {
        self.pending = SpillMap::default();
        Entry::Aborted(problem)
    }

    /// Opens a message's file, and updates `path` if a change of flags has renamed it.
    fn open(&mut self, unique: &str, path: &mut PathBuf) -> io::Result<File> {
        let mut listings_left = 2;
        loop {
            let error = match files::open(&self.directory.join(&*path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => error,
                opened => return opened,
            };
            // One listing serves for all files that were renamed or deleted before it.
            let known = (self.relisted.as_ref()).map(|listing| listing.get(unique.as_bytes()));
            let known = known.transpose().map_err(io::Error::other)?;
            match known.map(|paths| paths?.into_iter().next()) {
                Some(None) => return Err(error),
                Some(Some(current)) if current != path.as_os_str() => *path = current.into(),
                _ if listings_left == 0 => return Err(error),
                _ => {
                    self.relisted = Some(list(&self.directory).map_err(io::Error::other)?);
                    listings_left -= 1;
                }
            }
        }
    }

    fn read(
        &self,
        file: &File,
        numbers: Numbers,
        unique: &str,
        letters: &str,
    ) -> io::Result<Message> {
        let json = self.details.get(unique.as_bytes()).map_err(io::Error::other)?;
        let details = match &json {
            Some(json) => serde_json::from_str(json)?,
            None => MessageDetails::default(),
        };
        let keywords = self.courier_keywords.get(unique.as_bytes());
        // The sizes in the file's name are often wrong, and are ignored.
        let mut content = files::read(file)?;
        if !details.verbatim {
            content = read_decompressed(content, DECOMPRESSED_BYTES_MAX)?;
            // An export has converted every line ending, also in binary parts.
            content = match json {
                Some(_) => to_crlf(content),
                None => normalize_message(content),
            };
        }
        if content.is_empty() {
            return Err(io::Error::other(
                "the file is empty; restore it from a backup, or remove it",
            ));
        }
        let modified = Timestamp::from_secs(file.metadata()?.mtime());
        let created = file_name::creation_time(unique);
        let is_copy =
            created.is_some_and(|created| modified.saturating_since(created) > DELIVERY_TIME_MAX);
        let derived_uidl = || Some(dovecot_uidl(numbers.uid?, self.uidl_validity?));
        let mut message = Message {
            uid: numbers.uid,
            keywords: keywords.map_err(io::Error::other)?.unwrap_or_default(),
            date: details.date.or((!is_copy).then_some(modified)),
            fallback_date: created,
            uidl: numbers.uidl.or_else(derived_uidl),
            pop3_order: numbers.pop3_order,
            content,
            ..Message::default()
        };
        for letter in letters.chars() {
            match FLAG_LETTERS.iter().find(|(known, _)| *known == letter) {
                Some((_, flag)) => message.flags |= *flag,
                None if letter == 'P' => message.keywords.push("$Forwarded".to_owned()),
                None => message.keywords.extend(self.letters.get(&letter).cloned()),
            }
        }
        message.keywords.extend(details.keywords);
        Ok(message)
    }
}

/// Lists `new` and `cur` twice, because a rename can hide a file from a listing in progress.
fn list(directory: &Path) -> Result<Listing, Problem> {
    let mut listing = Listing::default();
    for subdirectory in ["new", "cur", "new", "cur"] {
        files::visit(&directory.join(subdirectory), |name, kind| {
            let text = name.to_string_lossy();
            if text.starts_with('.') || kind.is_dir() {
                return Ok(());
            }
            let unique = file_name::split(&text).0.as_bytes();
            let mut paths = listing.get(unique)?.unwrap_or_default();
            let path = Path::new(subdirectory).join(&name).into_os_string();
            if paths.contains(&path) {
                return Ok(());
            }
            paths.retain(|earlier| directory.join(earlier).symlink_metadata().is_ok());
            paths.push(path);
            // The first file gets the UID, so the order must not depend on the file system.
            paths.sort_by_key(|path| (Path::new(path).starts_with("cur"), path.clone()));
            listing.insert(unique, paths)
        })?;
    }
    Ok(listing)
}

fn flag_letters(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    file_name::split(&name).1.to_owned()
}

/// Reads the details of an export's messages; `None` if the folder is not from an export.
fn read_details(directory: &Path) -> Result<Option<SpillMap<String>>, Problem> {
    let path = directory.join(DETAILS_FILE);
    let Some(lines) = files::read_lines(&path)? else {
        return Ok(None);
    };
    let mut details = SpillMap::default();
    for (number, line) in (1..).zip(lines) {
        let line = line?;
        let (unique, json) = line.split_once(' ').unwrap_or((&line, ""));
        if serde_json::from_str::<MessageDetails>(json).is_err() {
            let reason = format!("line {number} is invalid; correct or remove it");
            return Err(Problem::at(&path, reason));
        }
        details.insert(unique.as_bytes(), json.to_owned())?;
    }
    Ok(Some(details))
}
