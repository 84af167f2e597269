//! The folders of a Maildir or of mbox files.

use std::{
    ffi::OsString,
    fs::FileType,
    path::{Path, PathBuf},
};

use mailrook_types::MailboxName;

use crate::{
    AccountData, Entry, ExportedAccounts, Folder, Format, Levels, Problem, files, maildir,
    manifest::Manifest, mbox,
};

/// Mail of one account in files.
#[derive(Debug, Default)]
pub struct Source {
    /// Folders, ascending by path.
    pub folders: Vec<SourceFolder>,
    /// Subscribed names; `None` if the files do not record subscriptions.
    pub subscriptions: Option<Vec<Levels>>,
    /// Files and directories that may hold mail, but cannot be read.
    pub problems: Vec<Problem>,
    /// Files that look like mail, but that no mail server would show.
    pub skipped: Vec<Problem>,
    /// True if [`Export`](crate::Export) wrote the files, so that special uses need no guessing.
    pub is_export: bool,
    /// Accounts that the manifest of an export lists.
    pub accounts: ExportedAccounts,
    /// Data that an export has beside the mail.
    pub data: AccountData,
}

/// Folder that has been found, but not yet read.
#[derive(Debug)]
pub struct SourceFolder {
    /// Hierarchy levels of the folder's name.
    pub levels: Levels,
    /// Path of the folder's Maildir directory or mbox file.
    pub path: PathBuf,
    /// Metadata from the manifest of an export.
    pub listed: Folder,
    /// Number of messages according to the manifest, or 0.
    listed_messages: u64,
    format: Format,
    ambiguous_from: Option<mbox::AmbiguousFrom>,
}

/// Open folder.
pub struct FolderReader {
    /// Metadata of the folder.
    pub folder: Folder,
    /// The folder's messages, interleaved with any problems in reading them.
    pub entries: Box<dyn Iterator<Item = Entry>>,
}

impl Source {
    /// Finds the folders at `path`.
    ///
    /// # Errors
    /// Fails if there is no folder in this format.
    pub fn open(format: Format, path: &Path) -> Result<Source, Problem> {
        let mut root = files::resolve_root(path).map_err(|error| Problem::at(path, error))?;
        if format == Format::Maildir {
            root = maildir::find_root(root);
        }
        let mut manifest = None;
        if root.is_dir() {
            manifest = Manifest::read(&root)?;
        }
        let mut source = Source { is_export: manifest.is_some(), ..Source::default() };
        if root.join(Manifest::INCOMPLETE_MARKER).exists() {
            let reason = "the export was interrupted, and may lack mail; export the account again";
            source.problems.push(Problem::at(&root, reason));
        }
        match format {
            Format::Maildir => maildir::find_folders(&root, &mut source)?,
            Format::Mbox => mbox::find_folders(&root, &mut source)?,
        }
        source.folders.sort_by(|a, b| a.path.cmp(&b.path));
        if let Some(manifest) = manifest {
            source.apply(manifest, &root);
        }
        Ok(source)
    }

    /// Sets the meaning of ambiguous `From ` lines. Without one, an mbox that has any fails to open.
    pub fn resolve_ambiguous_from(&mut self, meaning: Option<mbox::AmbiguousFrom>) {
        for folder in &mut self.folders {
            folder.ambiguous_from = meaning;
        }
    }

    pub(crate) fn add(&mut self, format: Format, levels: Levels, path: PathBuf) {
        self.folders.push(SourceFolder {
            levels,
            path,
            listed: Folder::default(),
            listed_messages: 0,
            format,
            ambiguous_from: None,
        });
    }

    /// Lists a directory; `None`, with a problem, if one below the `root` is unreadable. Fails if its
    /// entries indicate an unsupported format that keeps flags and UIDs in binary indexes.
    pub(crate) fn list(
        &mut self,
        root: &Path,
        directory: &Path,
    ) -> Result<Option<Vec<(OsString, FileType)>>, Problem> {
        let entries = match files::list(directory) {
            Ok(entries) => entries,
            Err(problem) if directory == root => return Err(problem),
            Err(problem) => {
                self.problems.push(problem);
                return Ok(None);
            }
        };
        let format = entries.iter().find_map(|(name, _)| match name.to_str()? {
            "dbox-Mails" | "dovecot.map.index.log" => Some("Dovecot's sdbox or mdbox format"),
            "cyrus.header" | "cyrus.index" => Some("a Cyrus spool"),
            _ => None,
        });
        match format.filter(|_| !self.is_export) {
            None => Ok(Some(entries)),
            Some(format) => Err(Problem::at(
                directory,
                format!(
                    "this is {format}, which keeps flags in its indexes; copy the account over IMAP with `mailrook migrate`"
                ),
            )),
        }
    }

    fn apply(&mut self, manifest: Manifest, root: &Path) {
        self.accounts = manifest.accounts;
        match AccountData::read(root) {
            Ok(data) => self.data = data,
            Err(problem) => self.skipped.push(problem),
        }
        for (path, listed) in manifest.folders {
            let path = root.join(path);
            match self.folders.binary_search_by(|of| of.path.cmp(&path)) {
                Ok(at) => {
                    self.folders[at].levels = levels(&listed.name);
                    self.folders[at].listed = listed.folder;
                    self.folders[at].listed_messages = listed.messages;
                }
                Err(_) => self.problems.push(Problem::at(
                    &path,
                    format!("the folder is listed in {}, but missing", Manifest::FILE),
                )),
            }
        }
        let subscriptions = manifest.subscriptions.iter().map(levels).collect();
        self.subscriptions.get_or_insert(subscriptions);
    }
}

impl SourceFolder {
    /// Reads the folder's metadata, and starts reading its messages.
    ///
    /// # Errors
    /// Fails if no message of the folder can be read, or its UIDs cannot.
    pub fn open(&self) -> Result<FolderReader, Problem> {
        let mut reader = match self.format {
            Format::Maildir => maildir::open_folder(&self.path)?,
            Format::Mbox => mbox::open_file(&self.path, &self.listed, self.ambiguous_from)?,
        };
        reader.folder.special_use = self.listed.special_use;
        reader.entries = self.report_missing(reader.entries);
        Ok(reader)
    }

    /// Appends a failure if there are fewer messages than the manifest lists.
    fn report_missing(
        &self,
        entries: Box<dyn Iterator<Item = Entry>>,
    ) -> Box<dyn Iterator<Item = Entry>> {
        let (path, listed, mut found) = (self.path.clone(), self.listed_messages, 0);
        Box::new(entries.map(Some).chain([None]).filter_map(move |entry| {
            found += u64::from(!matches!(entry, None | Some(Entry::Warning(_))));
            if entry.is_some() || found >= listed {
                return entry;
            }
            let reason = format!("only {found} of the {listed} exported messages are left");
            Some(Entry::Failed(Problem::at(&path, reason)))
        }))
    }
}

fn levels(name: &MailboxName) -> Levels {
    let levels = name.as_str().split(MailboxName::SEPARATOR);
    levels.map(|level| level.as_bytes().to_vec()).collect()
}
