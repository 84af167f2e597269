//! Reads the messages of one folder, while a server may still be renaming them.

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
    vec,
};

use mailrook_types::{Timestamp, UidValidity};

use super::{
    DETAILS_FILE, acl,
    file_name::{self, FLAG_LETTERS},
    keywords,
    uid_list::{Numbers, UidList},
};
use crate::{
    Entry, Folder, FolderReader, Message, Problem, files, line_endings::to_crlf,
    manifest::MessageDetails, message::dovecot_uidl, read_decompressed,
};

/// Maximum size of a compressed message: five times what the largest providers accept, and little
/// enough that a decompression bomb does no harm.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// Maximum time between creating a message's file and its last write. A later mtime comes from
/// copying the file.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(3600);

/// Paths of message files relative to their folder, by unique name. Careless copies leave several
/// files with one unique name.
type Listing = HashMap<String, Vec<PathBuf>>;

struct Reader {
    directory: PathBuf,
    pending: vec::IntoIter<(Numbers, String, PathBuf)>,
    /// Listing that was made when a file turned out to be renamed.
    relisted: Option<Listing>,
    /// UIDVALIDITY, if Dovecot derives UIDLs from it.
    uidl_validity: Option<UidValidity>,
    letters: HashMap<char, String>,
    courier_keywords: HashMap<String, Vec<String>>,
    details: HashMap<String, MessageDetails>,
}

/// Opens the folder in `directory`.
pub(crate) fn open_folder(directory: &Path) -> Result<FolderReader, Problem> {
    let mut warnings = Vec::new();
    // The files come first, so that the UID list has every file that the server has seen.
    let listing = list(directory)?;
    let mut uids = UidList::read(directory, &mut warnings)?;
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

    let mut pending = Vec::with_capacity(listing.len());
    let mut has_unknown_letters = false;
    for (unique, paths) in listing {
        let mut numbers = uids.messages.remove(&unique);
        for path in paths {
            let is_unknown =
                |letter: char| letter.is_ascii_lowercase() && !letters.contains_key(&letter);
            has_unknown_letters |= flag_letters(&path).contains(is_unknown);
            pending.push((numbers.take().unwrap_or_default(), unique.clone(), path));
        }
    }
    if has_unknown_letters {
        let reason = "some keyword letters in the file names are not listed here, and are skipped";
        warnings.push(Problem::at(&directory.join(keywords::DOVECOT_FILE), reason));
    }
    pending.sort_by_cached_key(|(numbers, unique, _)| {
        let unnumbered = || (file_name::creation_time(unique), unique.clone());
        (numbers.uid.is_none().then(unnumbered), numbers.uid)
    });

    let reader = Reader {
        directory: directory.to_owned(),
        pending: pending.into_iter(),
        relisted: None,
        uidl_validity: uids
            .validity
            .filter(|_| uids.is_dovecot && details.is_none()),
        letters,
        courier_keywords: keywords::read_courier(directory)?,
        details: details.unwrap_or_default(),
    };
    Ok(FolderReader {
        folder: Folder {
            special_use: None,
            uid_validity: uids.validity,
            uid_next: uids.next,
            acl,
        },
        entries: Box::new(warnings.into_iter().map(Entry::Warning).chain(reader)),
    })
}

impl Iterator for Reader {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let (numbers, unique, mut path) = self.pending.next()?;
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
            Err(error) => Entry::Failed(Problem::at(&path, error)),
        })
    }
}

impl Reader {
    /// Opens a message's file, and updates `path` if a change of flags has renamed it.
    fn open(&mut self, unique: &str, path: &mut PathBuf) -> io::Result<File> {
        let mut listings_left = 2;
        loop {
            let error = match files::open(&self.directory.join(&*path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => error,
                opened => return opened,
            };
            // One listing serves for all files that were renamed or deleted before it.
            let known = self
                .relisted
                .as_ref()
                .map(|listing| listing.get(unique)?.first());
            match known {
                Some(None) => return Err(error),
                Some(Some(current)) if current != path => path.clone_from(current),
                _ if listings_left == 0 => return Err(error),
                _ => {
                    let listing = list(&self.directory);
                    self.relisted =
                        Some(listing.map_err(|problem| io::Error::other(problem.reason))?);
                    listings_left -= 1;
                }
            }
        }
    }

    fn read(
        &mut self,
        file: &File,
        numbers: Numbers,
        unique: &str,
        letters: &str,
    ) -> io::Result<Message> {
        let details = self.details.remove(unique).unwrap_or_default();
        // The sizes in the file's name are often wrong, and are ignored.
        let mut content = files::read(file)?;
        if !details.verbatim {
            content = to_crlf(&read_decompressed(content, DECOMPRESSED_BYTES_MAX)?);
        }
        if content.is_empty() {
            return Err(io::Error::other("the file is empty"));
        }
        let modified = Timestamp::from_secs(file.metadata()?.mtime());
        let created = file_name::creation_time(unique);
        let is_copy =
            created.is_some_and(|created| modified.saturating_since(created) > DELIVERY_TIME_MAX);
        let derived_uidl = || Some(dovecot_uidl(numbers.uid?, self.uidl_validity?));
        let mut message = Message {
            uid: numbers.uid,
            keywords: self.courier_keywords.remove(unique).unwrap_or_default(),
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
    let mut listing = Listing::new();
    for subdirectory in ["new", "cur", "new", "cur"] {
        for (name, kind) in files::list(&directory.join(subdirectory))? {
            let text = name.to_string_lossy();
            if text.starts_with('.') || kind.is_dir() {
                continue;
            }
            let paths = listing
                .entry(file_name::split(&text).0.to_owned())
                .or_default();
            let path = Path::new(subdirectory).join(&name);
            if !paths.contains(&path) {
                paths.retain(|earlier| directory.join(earlier).symlink_metadata().is_ok());
                paths.push(path);
            }
        }
    }
    Ok(listing)
}

fn flag_letters(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    file_name::split(&name).1.to_owned()
}

/// Reads the details of an export's messages; `None` if the folder is not from an export.
fn read_details(directory: &Path) -> Result<Option<HashMap<String, MessageDetails>>, Problem> {
    let path = directory.join(DETAILS_FILE);
    let parse = |(index, line): (usize, &str)| {
        let (unique, json) = line.split_once(' ').unwrap_or((line, ""));
        match serde_json::from_str(json) {
            Ok(details) => Ok((unique.to_owned(), details)),
            Err(_) => Err(Problem::at(
                &path,
                format!("line {} is invalid; correct or remove it", index + 1),
            )),
        }
    };
    let text = files::read_text(&path)?;
    text.map(|text| text.lines().enumerate().map(parse).collect())
        .transpose()
}
