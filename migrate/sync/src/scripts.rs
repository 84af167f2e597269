//! Sync of Sieve scripts in both directions. Folder names in scripts are rewritten where they
//! would not resolve on the other side.

use std::collections::BTreeMap;

use mailrook_imap_client::{ClientError, SieveClient};
use mailrook_imap_proto::utf7;
use mailrook_migrate_mailbox::NameEncoding;
use mailrook_sieve::rename_mailboxes;
use mailrook_sieve_store::{AccountSieve, ScriptRef, ScriptSelection};
use mailrook_types::MailboxName;

use crate::{
    SyncItem,
    error::Fault,
    pass::Pass,
    plan::{Plan, readable},
    remote::Remote,
    script_references::check_script,
};

/// Note for a back end whose scripts cannot be copied, because it has no ManageSieve endpoint.
pub(crate) const NO_MANAGESIEVE: &str = "not copied: the back end has no ManageSieve endpoint";

/// Scripts on the old server.
pub(crate) struct RemoteScripts {
    /// Texts by name, or the reason why one cannot be read.
    pub texts: BTreeMap<String, Result<Vec<u8>, String>>,
    pub active: Option<String>,
}

/// Resolver for the folder names in the old server's scripts.
pub(crate) struct ScriptFolders<'a> {
    plan: &'a Plan,
    /// Local names of the listed folders, by their decoded names there.
    names: BTreeMap<Vec<u8>, MailboxName>,
}

impl<'a> ScriptFolders<'a> {
    pub fn new(plan: &'a Plan) -> ScriptFolders<'a> {
        let mut names = BTreeMap::new();
        for (source, name) in plan.names() {
            names.insert(readable(&source).into_bytes(), name);
        }
        ScriptFolders { plan, names }
    }

    /// Returns the internal name of the folder that a script means.
    pub fn local_name(&self, source: &[u8]) -> MailboxName {
        (find_folder(&self.names, source).cloned())
            .or_else(|| self.plan.naming.shared_name(&readable(source)))
            .unwrap_or_else(|| self.plan.local_name(source, NameEncoding::Utf8))
    }

    /// Returns the name for the local script; `None` if the present one resolves to the same folder.
    pub fn rewrite(&self, source: &[u8]) -> Option<Vec<u8>> {
        let name = self.local_name(source);
        let resolves = name.as_str().as_bytes() == source
            || self.plan.naming.script_to_internal(source).as_ref() == Some(&name);
        (!resolves).then(|| name.as_str().as_bytes().to_vec())
    }
}

impl Remote {
    /// Reads all scripts, and keeps the connection; `None` without ManageSieve.
    pub async fn scripts(&mut self) -> Result<Option<RemoteScripts>, Fault> {
        // The server may have closed an idle connection.
        if let Some(mut client) = self.sieve.take()
            && let Ok(scripts) = read_scripts(&mut client).await
        {
            self.sieve = Some(client);
            return Ok(Some(scripts));
        }
        let Some(mut client) = self.server.managesieve().await.map_err(Fault::Remote)? else {
            return Ok(None);
        };
        let scripts = read_scripts(&mut client).await.map_err(Fault::Remote)?;
        self.sieve = Some(client);
        Ok(Some(scripts))
    }
}

async fn read_scripts(client: &mut SieveClient) -> Result<RemoteScripts, ClientError> {
    let (mut texts, mut active) = (BTreeMap::new(), None);
    for entry in client.list().await? {
        let text = match client.get(&entry.name).await {
            Err(ClientError::Refused { text, .. }) => Err(text),
            result => Ok(result?),
        };
        if entry.active {
            active = Some(entry.name.clone());
        }
        texts.insert(entry.name, text);
    }
    Ok(RemoteScripts { texts, active })
}

impl Pass<'_> {
    pub async fn mirror_scripts(&mut self, plan: &Plan) -> Result<(), Fault> {
        let Some(there) = self.remote.scripts().await? else {
            self.report.note(SyncItem::Sieve, NO_MANAGESIEVE);
            return Ok(());
        };
        let account = self.account;
        let here = self.stores.sieve.list(account).await?;
        // The shard does not fence scripts, so a deposed worker must stop here.
        self.entry.require_current(&*self.stores.tables).await?;
        let folders = ScriptFolders::new(plan);
        let mut copied = Vec::new();
        for (name, text) in &there.texts {
            check_script(self.stores, plan, &there, name, &mut self.report).await?;
            let rename = |source: &[u8]| folders.rewrite(source);
            if text.as_ref().is_ok_and(|text| str::from_utf8(text).is_err()) {
                let reason = "it is not UTF-8, so its non-ASCII strings will not match; convert it";
                self.report.note(SyncItem::Script(name.clone()), reason);
            }
            let text = text.as_ref().map(|text| rename_mailboxes(text, &rename));
            let result = match text {
                Ok(text) => self.put_script(&here, name, &text).await,
                Err(reason) => Err(Fault::Item(reason.clone())),
            };
            let digest = self.settle(SyncItem::Script(name.clone()), result)?;
            let kept = here.scripts.iter().find(|info| info.name == *name).map(|info| info.digest);
            copied.extend(digest.or(kept).map(|digest| (name.clone(), digest)));
        }
        let sieve = &self.stores.sieve;
        let active = there.active.filter(|active| copied.iter().any(|(name, _)| name == active));
        if active != active_name(&here) {
            sieve.activate(account, active.clone().map(ScriptRef::Name), None).await?;
        }
        for info in here.scripts.iter().filter(|info| !there.texts.contains_key(&info.name)) {
            let is_renamed = copied.iter().any(|(_, digest)| *digest == info.digest);
            if !is_renamed {
                self.retain_script(&info.name).await?;
            }
            sieve.delete(account, ScriptRef::Name(info.name.clone()), None).await?;
        }
        (self.checkpoint.scripts, self.checkpoint.active_script) = (copied, active);
        Ok(())
    }

    /// Stores a script if it differs, and returns its digest.
    async fn put_script(
        &mut self,
        here: &AccountSieve,
        name: &str,
        text: &[u8],
    ) -> Result<[u8; 32], Fault> {
        let digest = *blake3::hash(text).as_bytes();
        if !here.scripts.iter().any(|info| info.name == name && info.digest == digest) {
            self.stores.sieve.put(self.account, name, text, None).await?;
        }
        Ok(digest)
    }

    pub async fn return_scripts(&mut self, plan: &Plan) -> Result<(), Fault> {
        let here = self.stores.sieve.snapshot(self.account, ScriptSelection::All).await?;
        if here.sieve.vacation.is_enabled {
            let reason = "the vacation reply that was set here does not apply on the old server";
            self.report.note(SyncItem::Sieve, reason);
        }
        let (before, active) = (self.checkpoint.scripts.clone(), active_name(&here.sieve));
        let now: Vec<_> =
            here.sieve.scripts.iter().map(|info| (info.name.clone(), info.digest)).collect();
        if now == before && active == self.checkpoint.active_script {
            return Ok(());
        }
        let (Some(there), Some(mut client)) =
            (self.remote.scripts().await?, self.remote.sieve.take())
        else {
            self.report.note(SyncItem::Sieve, NO_MANAGESIEVE);
            return Ok(());
        };
        let links = self.checkpoint.links.clone();
        let rename = |name: &[u8]| {
            let link_of =
                |name: &MailboxName| links.iter().find(|link| link.name.as_ref() == Some(name));
            let literal = MailboxName::parse(str::from_utf8(name).ok()?).ok()?;
            let name = match link_of(&literal) {
                Some(_) => literal,
                None => plan.naming.script_to_internal(name).unwrap_or(literal),
            };
            if let Some(source) = plan.naming.shared_source(&name) {
                return Some(source.into_bytes());
            }
            let link = link_of(&name);
            let source = link.map_or_else(|| plan.source_name(&name), |link| link.source.clone());
            Some(utf7::decode(&source).map_or(source, String::into_bytes))
        };
        // Record each script as out of sync until its command succeeds, so that a retry sends it
        // again.
        let unsent = now.iter().filter(|script| !before.contains(script));
        let unsent: Vec<_> = unsent.map(|(name, _)| name.clone()).collect();
        let record = &mut self.checkpoint.scripts;
        record.retain(|(name, _)| !unsent.contains(name));
        record.extend(unsent.iter().map(|name| (name.clone(), [0; 32])));
        for (_, digest) in record.iter_mut().filter(|script| !now.contains(script)) {
            *digest = [0; 32];
        }
        let must_activate = active != self.checkpoint.active_script;
        if must_activate {
            self.checkpoint.active_script = Some(String::new());
        }
        self.save().await?;

        let failed_before = self.report.failed;
        for info in here.sieve.scripts.iter().filter(|info| unsent.contains(&info.name)) {
            let text = rename_mailboxes(here.text(info.id).unwrap_or_default(), &rename);
            let result = client.put(&info.name, &text).await.map_err(Fault::Remote);
            self.settle(SyncItem::Script(info.name.clone()), result)?;
        }
        if self.report.failed > failed_before {
            return Ok(());
        }
        if must_activate && active != there.active {
            client.activate(active.as_deref()).await.map_err(Fault::Remote)?;
        }
        for (name, _) in &before {
            if there.texts.contains_key(name) && now.iter().all(|(other, _)| other != name) {
                client.delete(name).await.map_err(Fault::Remote)?;
            }
        }
        (self.checkpoint.scripts, self.checkpoint.active_script) = (now, active);
        self.remote.sieve = Some(client);
        Ok(())
    }
}

fn active_name(sieve: &AccountSieve) -> Option<String> {
    let active = sieve.scripts.iter().find(|info| Some(info.id) == sieve.active);
    active.map(|info| info.name.clone())
}

/// Looks up a folder by its name in a script. That is UTF-8, or modified UTF-7 in Cyrus without
/// `sieve_utf8fileinto`.
fn find_folder<'a, T>(folders: &'a BTreeMap<Vec<u8>, T>, name: &[u8]) -> Option<&'a T> {
    folders.get(name).or_else(|| folders.get(readable(name).as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_folders_are_found_in_utf8_before_modified_utf7() {
        let folders = BTreeMap::from(["Büro", "R&D", "R&-D"].map(|name| (name.into(), name)));
        assert_eq!(find_folder(&folders, b"B&APw-ro"), Some(&"Büro"));
        assert_eq!(find_folder(&folders, b"R&-D"), Some(&"R&-D"));
    }
}
