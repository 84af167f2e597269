//! Writes an account into a new directory.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use mailrook_types::MailboxName;

use crate::{
    AccountData, Folder, Message, files, maildir,
    manifest::{ExportedAccounts, Manifest, ManifestFolder},
    mbox,
};

/// Format of mail in files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A directory per folder and a file per message. Exports use the Maildir++ layout, with
    /// Dovecot's metadata.
    Maildir,
    /// A file per folder (RFC 4155). Exports use the mboxrd variant.
    Mbox,
}

/// Export in progress.
pub struct Export {
    /// Accounts that the manifest will list.
    pub accounts: ExportedAccounts,
    /// Data that is written beside the mail.
    pub data: AccountData,
    format: Format,
    root: PathBuf,
    folders: BTreeMap<String, ManifestFolder>,
}

/// Writer of one folder.
pub trait FolderWriter {
    /// Adds a message. UIDs must ascend.
    fn write(&mut self, message: &Message) -> io::Result<()>;
    /// Completes the folder.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

impl Export {
    /// Starts an export.
    ///
    /// # Errors
    /// Fails unless `root` is missing or empty, so that nothing is overwritten, and no link in it
    /// leads elsewhere.
    pub fn create(format: Format, root: &Path) -> io::Result<Export> {
        create_empty_directory(root)?;
        files::create(&root.join(Manifest::INCOMPLETE_MARKER))?;
        Ok(Export {
            accounts: ExportedAccounts::default(),
            data: AccountData::default(),
            format,
            root: root.to_owned(),
            folders: BTreeMap::new(),
        })
    }

    /// Starts a folder. Its name is escaped, so that the path stays inside the export.
    pub fn add_folder(
        &mut self,
        name: &MailboxName,
        folder: &Folder,
    ) -> io::Result<Box<dyn FolderWriter + '_>> {
        let relative = match self.format {
            Format::Maildir => maildir::folder_path(name),
            Format::Mbox => mbox::folder_path(name.as_str().split(MailboxName::SEPARATOR)),
        };
        let path = self.root.join(&relative);
        let writer: Box<dyn FolderWriter> = match self.format {
            Format::Maildir => Box::new(maildir::Writer::create(path, name, folder)?),
            Format::Mbox => Box::new(mbox::Writer::create(&path, folder)?),
        };
        let (name, folder) = (name.clone(), folder.clone());
        let listed =
            self.folders.entry(relative).or_insert(ManifestFolder { name, messages: 0, folder });
        Ok(Box::new(CountingWriter { writer, listed }))
    }

    /// Completes the export, and returns once it is on disk.
    pub fn finish(self, subscriptions: Vec<MailboxName>) -> io::Result<()> {
        // One call for all files; an fsync for each message would take far longer.
        let root = File::open(&self.root)?;
        rustix::fs::syncfs(&root)?;
        self.write_manifest(subscriptions)?;
        Ok(rustix::fs::syncfs(&root)?)
    }

    pub(crate) fn write_manifest(self, subscriptions: Vec<MailboxName>) -> io::Result<()> {
        if self.format == Format::Maildir {
            maildir::write_subscriptions(&self.root, &subscriptions)?;
        }
        self.data.write(&self.root)?;
        let manifest = Manifest {
            version: Manifest::VERSION,
            folders: self.folders,
            subscriptions,
            accounts: self.accounts,
        };
        let mut file = files::create(&self.root.join(Manifest::FILE))?;
        file.write_all(&serde_json::to_vec_pretty(&manifest)?)?;
        fs::remove_file(self.root.join(Manifest::INCOMPLETE_MARKER))
    }
}

/// Creates a directory that only its owner can access, unless it exists.
///
/// # Errors
/// Fails if it is not empty.
pub fn create_empty_directory(path: &Path) -> io::Result<()> {
    files::create_directory(path)?;
    match fs::read_dir(path)?.next() {
        Some(_) => Err(io::Error::other("the directory is not empty; export to a new one")),
        None => Ok(()),
    }
}

/// Writer that counts a folder's messages for the manifest, including one that it fails to write.
struct CountingWriter<'a> {
    writer: Box<dyn FolderWriter>,
    listed: &'a mut ManifestFolder,
}

impl FolderWriter for CountingWriter<'_> {
    fn write(&mut self, message: &Message) -> io::Result<()> {
        self.listed.messages += 1;
        self.writer.write(message)
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        self.writer.finish()
    }
}
