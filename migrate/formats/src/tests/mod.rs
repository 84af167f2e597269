//! Tests of the readers on real servers' files and on odd ones, and of export followed by import.

mod compression;
mod foreign;
mod maildir;
mod mbox;
mod round_trip;

use std::{fs, path::Path};

use crate::{Entry, Folder, Format, Message, Problem, Source};

/// Everything that a folder's reader finds.
#[derive(Debug, Default)]
struct Found {
    folder: Folder,
    messages: Vec<Message>,
    deleted: usize,
    failures: Vec<Problem>,
    warnings: Vec<Problem>,
}

impl Found {
    fn collect(reader: crate::FolderReader) -> Found {
        let mut found = Found { folder: reader.folder, ..Found::default() };
        for entry in reader.entries {
            match entry {
                Entry::Message(_, message) => found.messages.push(message),
                Entry::Deleted => found.deleted += 1,
                Entry::Failed(problem) | Entry::Aborted(problem) => found.failures.push(problem),
                Entry::Warning(problem) => found.warnings.push(problem),
            }
        }
        found
    }

    /// Reads the first folder of a Maildir.
    fn maildir(path: &Path) -> Found {
        let source = Source::open(Format::Maildir, path).unwrap();
        Found::collect(source.folders[0].open().unwrap())
    }

    /// UIDs, with 0 for none.
    fn uids(&self) -> Vec<u32> {
        self.messages.iter().map(|of| of.uid.map_or(0, |uid| uid.get())).collect()
    }

    fn numbers(&self) -> (u32, u32) {
        (self.folder.uid_validity.unwrap().get(), self.folder.uid_next.unwrap().get())
    }

    fn flags(&self) -> Vec<String> {
        let flags = |message: &Message| {
            let system = message.flags.names().map(str::to_owned);
            system.chain(message.keywords.clone()).collect::<Vec<_>>().join(" ")
        };
        self.messages.iter().map(flags).collect()
    }

    fn texts(&self) -> Vec<&str> {
        self.messages.iter().map(|of| str::from_utf8(&of.content).unwrap()).collect()
    }

    fn uidls(&self) -> Vec<&str> {
        self.messages.iter().map(|of| of.uidl.as_deref().unwrap_or("")).collect()
    }
}

/// Joins levels with `|`.
fn name(levels: &crate::Levels) -> String {
    String::from_utf8_lossy(&levels.join(&b'|')).into_owned()
}

fn folder_names(source: &Source) -> Vec<String> {
    source.folders.iter().map(|folder| name(&folder.levels)).collect()
}

fn subscriptions(source: &Source) -> Vec<String> {
    source.subscriptions.iter().flatten().map(name).collect()
}

/// Creates a directory with files. A path that ends with `/` is an empty directory.
fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = root.path().join(name);
        if name.ends_with('/') {
            fs::create_dir_all(path).unwrap();
        } else {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
    }
    root
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    std::io::Write::write_all(&mut encoder, content).unwrap();
    encoder.finish().unwrap()
}
