//! Writes one folder as Dovecot would.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::PathBuf,
    time::UNIX_EPOCH,
};

use mailrook_mime::count_bare_lfs;
use mailrook_types::{MailboxName, Uid, UidValidity};

use super::{DETAILS_FILE, acl, file_name::FLAG_LETTERS, keywords, uid_list};
use crate::{
    Folder, FolderWriter, Message, compression::has_magic_number, files, line_endings::to_lf,
    manifest::MessageDetails,
};

pub(crate) struct Writer {
    directory: PathBuf,
    validity: UidValidity,
    uid_list: BufWriter<File>,
    details: BufWriter<File>,
    /// Keywords in the order of their flag letters, starting at `a`.
    keywords: Vec<String>,
    written: u64,
}

impl Writer {
    pub(crate) fn create(
        directory: PathBuf,
        name: &MailboxName,
        folder: &Folder,
    ) -> io::Result<Writer> {
        for subdirectory in ["cur", "new", "tmp"] {
            files::create_directory(&directory.join(subdirectory))?;
        }
        let create = |file: &str| files::create(&directory.join(file));
        // This fails if the file system ignores case, and another folder has the same directory.
        let mut uid_list = BufWriter::new(create(uid_list::DOVECOT_FILE)?);
        let validity = folder.uid_validity.unwrap_or(UidValidity::MIN);
        writeln!(uid_list, "3 V{validity} N{}", folder.uid_next.unwrap_or(Uid::MIN))?;
        if !name.is_inbox() {
            create("maildirfolder")?;
        }
        if !folder.acl.is_empty() {
            create(acl::DOVECOT_FILE)?.write_all(acl::format(&folder.acl).as_bytes())?;
        }
        Ok(Writer {
            details: BufWriter::new(create(DETAILS_FILE)?),
            directory,
            validity,
            uid_list,
            keywords: Vec::new(),
            written: 0,
        })
    }

    /// Returns the flag letters, and the keywords for which no letter is left.
    fn letters(&mut self, message: &Message) -> (String, Vec<String>) {
        let set = FLAG_LETTERS.iter().filter(|(_, flag)| message.flags.contains(*flag));
        let mut letters: Vec<char> = set.map(|(letter, _)| *letter).collect();
        let mut others = Vec::new();
        for keyword in &message.keywords {
            let known = self.keywords.iter().position(|known| known == keyword);
            match ('a'..='z').nth(known.unwrap_or(self.keywords.len())) {
                Some(letter) => {
                    letters.push(letter);
                    self.keywords.extend(known.is_none().then(|| keyword.clone()));
                }
                None => others.push(keyword.clone()),
            }
        }
        letters.sort_unstable();
        (letters.into_iter().collect(), others)
    }
}

impl FolderWriter for Writer {
    fn write(&mut self, message: &Message) -> io::Result<()> {
        let converted = to_lf(&message.content).filter(|content| !has_magic_number(content));
        let content = converted.as_deref().unwrap_or(&message.content);
        let date = message.date.unwrap_or_default().since_epoch();
        self.written += 1;
        // Dovecot moves files between folders under their names, so a name is unique in the account.
        let folder_id = blake3::hash(self.directory.as_os_str().as_encoded_bytes()).to_hex();
        let unique = format!(
            "{}.V{}R{}Q{}.mailrook,S={},W={}",
            date.as_secs(),
            self.validity,
            &folder_id[..12],
            self.written,
            content.len(),
            content.len() + count_bare_lfs(content)
        );
        let (letters, keywords) = self.letters(message);

        let partial = self.directory.join("tmp").join(&unique);
        let mut file = files::create(&partial)?;
        file.write_all(content)?;
        file.set_modified(UNIX_EPOCH + date)?;
        fs::rename(partial, self.directory.join(format!("cur/{unique}:2,{letters}")))?;

        if let Some(uid) = message.uid {
            write!(self.uid_list, "{uid}")?;
            if let Some(uidl) = &message.uidl {
                write!(self.uid_list, " P{uidl}")?;
            }
            if let Some(order) = message.pop3_order {
                write!(self.uid_list, " O{order}")?;
            }
            writeln!(self.uid_list, " :{unique}")?;
        }
        let details = MessageDetails {
            date: message.date,
            verbatim: converted.is_none(),
            keywords,
            ..MessageDetails::default()
        };
        writeln!(self.details, "{unique} {}", serde_json::to_string(&details)?)
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        if !self.keywords.is_empty() {
            let line = |(index, keyword): (usize, &String)| format!("{index} {keyword}\n");
            let lines: String = self.keywords.iter().enumerate().map(line).collect();
            files::create(&self.directory.join(keywords::DOVECOT_FILE))?
                .write_all(lines.as_bytes())?;
        }
        self.details.flush()?;
        self.uid_list.flush()
    }
}
