//! Mapping of source folders to local names and special uses.

use std::collections::HashMap;

use mailrook_migrate_formats::{Label, Levels, Problem, Source};
use mailrook_migrate_mailbox::{
    FolderList, ForeignFolder, MappedFolder, NameEncoding, NamespaceLayout, map_folders,
    parse_shared_name,
};
use mailrook_types::{MailboxName, SpecialUse};

use crate::report::Report;

pub(super) struct Names {
    /// Parent of all imported folders.
    into: Option<MailboxName>,
    layout: Option<NamespaceLayout>,
    /// The account's folders before the import.
    existing: Vec<MailboxName>,
}

impl Names {
    pub(super) fn new(
        into: Option<MailboxName>,
        layout: Option<NamespaceLayout>,
        account: &FolderList,
    ) -> Names {
        let existing = account.folders.iter().map(|of| of.name.clone()).collect();
        Names { into, layout, existing }
    }

    /// Maps the source's folders to local folders, preserving their order.
    pub(super) fn map_folders(&self, source: &Source, report: &mut Report) -> Vec<MappedFolder> {
        let foreign: Vec<_> = source.folders.iter().map(|of| self.foreign(&of.levels)).collect();
        let mut mapped = self.map(&foreign);
        for (target, folder) in mapped.iter_mut().zip(&source.folders) {
            if self.into.is_some() {
                target.special_use = None;
            } else if source.is_export {
                target.special_use = folder.listed.special_use;
            }
            if let Some(reason) = target.renamed {
                report.warn(Problem::at(
                    &folder.path,
                    format!("imported as {}: {reason}", target.name),
                ));
            }
        }
        mapped
    }

    /// Maps the subscribed names, so that a renamed folder keeps its subscription.
    pub(super) fn map_subscriptions(
        &self,
        source: &Source,
        targets: &[MappedFolder],
    ) -> Option<Vec<MailboxName>> {
        let folders = source.folders.iter().map(|folder| &folder.levels);
        let known: HashMap<&Levels, &MappedFolder> = folders.zip(targets).collect();
        let map = |levels: &Levels| {
            let is_inbox = matches!(&levels[..], [only] if only.eq_ignore_ascii_case(b"INBOX"));
            let root = known.get(&Levels::new()).filter(|_| is_inbox);
            match known.get(levels).or(root) {
                Some(target) => target.name.clone(),
                None => shared_name(levels).unwrap_or_else(|| self.map_one(levels).name),
            }
        };
        Some(source.subscriptions.as_ref()?.iter().map(map).collect())
    }

    /// Maps a Gmail label to a folder. System labels map to the matching special-use folders.
    pub(super) fn map_label(&self, label: &Label, account: &FolderList) -> MappedFolder {
        let (name, special_use) = match label {
            Label::Inbox => ("INBOX", None),
            Label::Named(name) => (name.as_str(), None),
            Label::Special(special_use) => {
                (self.special_name(*special_use, account), Some(*special_use))
            }
        };
        let levels = name.split(MailboxName::SEPARATOR).map(|level| level.as_bytes().to_vec());
        MappedFolder {
            special_use: special_use.filter(|_| self.into.is_none()),
            ..self.map_one(&levels.collect())
        }
    }

    fn special_name<'a>(&self, special_use: SpecialUse, account: &'a FolderList) -> &'a str {
        let holder = account.folders.iter().find(|of| of.special_use == Some(special_use));
        match holder.filter(|_| self.into.is_none()) {
            Some(folder) => folder.name.as_str(),
            None => special_use.attribute().trim_start_matches('\\'),
        }
    }

    fn map(&self, folders: &[ForeignFolder]) -> Vec<MappedFolder> {
        map_folders(folders, NameEncoding::Utf8, self.layout.as_ref(), &self.existing)
    }

    fn map_one(&self, levels: &Levels) -> MappedFolder {
        self.map(&[self.foreign(levels)]).remove(0)
    }

    fn foreign(&self, levels: &Levels) -> ForeignFolder {
        let parent = self.into.iter().flat_map(|into| into.as_str().split(MailboxName::SEPARATOR));
        let parent = parent.map(|level| level.as_bytes().to_vec());
        ForeignFolder { levels: parent.chain(levels.iter().cloned()).collect(), special_use: None }
    }
}

/// Returns the name of another user's folder, which the import neither creates nor renames.
fn shared_name(levels: &Levels) -> Option<MailboxName> {
    let name = String::from_utf8(levels.join(&b'/')).ok()?;
    parse_shared_name(&name)?;
    MailboxName::parse(&name).ok()
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command};

    use super::*;
    use crate::import::ImportArguments;

    #[test]
    fn into_mailbox_takes_only_names_that_a_new_folder_may_have() {
        for (name, is_valid) in
            [("a/..b", true), ("..", false), ("a/../b", false), ("Other Users", false)]
        {
            let line = ["import", "a@x.test", "--from", "mbox:f", "--into-mailbox", name];
            let command = ImportArguments::augment_args(Command::new("import"));
            assert_eq!(command.try_get_matches_from(line).is_ok(), is_valid, "{name}");
        }
    }

    #[test]
    fn subscription_to_a_shared_folder_keeps_its_name() {
        let shared = "Other Users/ann@a.test/INBOX";
        let levels = shared.split('/').map(|level| level.as_bytes().to_vec());
        let source = Source { subscriptions: Some(vec![levels.collect()]), ..Source::default() };
        for into in [None, MailboxName::parse("Old").ok()] {
            let names = Names::new(into, None, &FolderList::default());
            let mapped = names.map_subscriptions(&source, &[]).unwrap();
            assert_eq!(mapped[0].as_str(), shared);
        }
    }
}
