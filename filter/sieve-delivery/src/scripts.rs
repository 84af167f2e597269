//! Cache of compiled scripts, and the chain that runs for a recipient.
//!
//! An account's entry may be stale or missing: the shard then refuses the delivery, and the entry is
//! reloaded. Entries of the site and of domains are checked against the directory for each message.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_sieve::{
    CompileErrors, CompileOptions, Script, ScriptRef, SetCompiler, compile, written_mailboxes,
};
use mailrook_sieve_mail::Setting;
use mailrook_sieve_store::{
    AFTER, BEFORE, Forwarding, RuleFolder, SieveError, SieveSnapshot, SieveStore, blocked_senders,
    forwarding_script, rule_folders, vacation_script,
};
use mailrook_store_api::{StoreError, meta::PolicySubject};
use mailrook_types::{AccountId, Address, Domain, MailboxName};
use tokio::{sync::Mutex, task::spawn_blocking};

use crate::account_locks::AccountLocks;

/// Number of caches: one for account scripts, and one for shared ones.
const CACHES: u64 = 2;

/// Estimated memory of a cache entry apart from its scripts.
const ENTRY_OVERHEAD_BYTES: usize = 512;

type Compiled = Result<Arc<Script>, CompileErrors>;

/// Compiled scripts of an account, a domain or the site.
#[derive(Default)]
pub(crate) struct ScriptSet {
    /// State number of the account's Sieve data, or version of the site and domain scripts.
    pub(crate) state: u64,
    by_name: BTreeMap<String, Compiled>,
    /// An account's forwarding, vacation and active script.
    active: Vec<(String, Option<Setting>, Compiled)>,
    /// Setting from which an account's forwarding script was generated.
    forwarding: Forwarding,
    /// Folders of the webmail's rules, if these run.
    rule_folders: Vec<RuleFolder>,
    blocked_senders: Vec<Address>,
    /// Mailbox names in the scripts, as they are written.
    written_names: BTreeSet<String>,
}

/// Script with its place in a chain.
pub(crate) struct ChainScript {
    pub(crate) name: String,
    pub(crate) script: Arc<Script>,
    pub(crate) joins_next: bool,
    pub(crate) setting: Option<Setting>,
    /// False for a script of the site or a domain.
    pub(crate) is_users: bool,
}

/// Error of a script.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) script: String,
    pub(crate) setting: Option<Setting>,
    pub(crate) error: String,
    pub(crate) is_users: bool,
}

/// Scripts that run for one recipient.
#[derive(Default)]
pub(crate) struct Chain {
    pub(crate) scripts: Vec<ChainScript>,
    /// Scripts that no longer compile. They are left out.
    pub(crate) failures: Vec<Failure>,
    own: Option<Arc<ScriptSet>>,
    of_domain: Option<Arc<ScriptSet>>,
    site: Option<Arc<ScriptSet>>,
}

/// Compiled scripts of this process.
pub(crate) struct ScriptCache {
    store: SieveStore,
    accounts: Cache<AccountId, Arc<ScriptSet>>,
    loading_accounts: AccountLocks,
    /// By domain; `None` for the site.
    shared: Cache<Option<Domain>, Arc<ScriptSet>>,
    loading_shared: Mutex<()>,
}

impl ScriptCache {
    pub(crate) fn new(store: SieveStore) -> ScriptCache {
        ScriptCache {
            store,
            accounts: new_cache(),
            loading_accounts: AccountLocks::default(),
            shared: new_cache(),
            loading_shared: Mutex::new(()),
        }
    }

    /// Returns the account's cached scripts. On a cache miss, delivery assumes that it has no
    /// scripts.
    pub(crate) fn cached(&self, account: AccountId) -> Option<Arc<ScriptSet>> {
        self.accounts.get(&account)
    }

    /// Makes the next delivery read the account's scripts again.
    pub(crate) fn forget(&self, account: AccountId) {
        self.accounts.invalidate(&account);
    }

    /// Reloads the account's scripts after the shard has rejected the state number `stale` as
    /// outdated.
    pub(crate) async fn reload(
        &self,
        account: AccountId,
        stale: u64,
    ) -> Result<Option<Arc<ScriptSet>>, StoreError> {
        let lock = self.loading_accounts.get(account);
        let _loading = lock.lock().await;
        if let Some(newer) = self.cached(account).filter(|set| set.state != stale) {
            return Ok(Some(newer));
        }
        let snapshot = match self.store.for_delivery(account).await {
            Ok(snapshot) => snapshot,
            // The delivery itself reports the missing account.
            Err(SieveError::NoSuchAccount) => SieveSnapshot::default(),
            Err(error) => return Err(StoreError::Unavailable(error.to_string())),
        };
        if snapshot.sieve.delivery_state() == 0 {
            self.accounts.invalidate(&account);
            return Ok(None);
        }
        let set = compile_off_thread(move || ScriptSet::of_account(&snapshot)).await?;
        self.accounts.insert(account, Arc::clone(&set));
        Ok(Some(set))
    }

    /// Builds the chain: the site and domain scripts at `version`, before and after the account's
    /// `own`.
    pub(crate) async fn chain(
        &self,
        own: Option<Arc<ScriptSet>>,
        domain: &Domain,
        version: u64,
    ) -> Result<Chain, StoreError> {
        let site = self.shared(None, version).await?;
        let of_domain = self.shared(Some(domain), version).await?;
        let mut chain = Chain::default();
        chain.push_shared(site.as_deref(), "site", BEFORE);
        chain.push_shared(of_domain.as_deref(), domain.as_str(), BEFORE);
        for (name, setting, compiled) in own.iter().flat_map(|own| &own.active) {
            chain.push(name.clone(), *setting, compiled, true);
        }
        // Forwarding, vacation and the user's script act as one script. The settings come first, so
        // that neither `stop`, a header edit nor an error of the script affects them. The engine
        // withdraws their actions if the script discards or rejects the message.
        if let Some(last) = chain.scripts.last_mut() {
            last.joins_next = false;
        }
        chain.push_shared(of_domain.as_deref(), domain.as_str(), AFTER);
        chain.push_shared(site.as_deref(), "site", AFTER);
        Ok(Chain { own, of_domain, site, ..chain })
    }

    async fn shared(
        &self,
        domain: Option<&Domain>,
        version: u64,
    ) -> Result<Option<Arc<ScriptSet>>, StoreError> {
        if version == 0 {
            return Ok(None);
        }
        let key = domain.cloned();
        let cached = || self.shared.get(&key).filter(|set| set.state == version);
        if let Some(set) = cached() {
            return Ok(Some(set));
        }
        let _loading = self.loading_shared.lock().await;
        if let Some(set) = cached() {
            return Ok(Some(set));
        }
        let scripts = self.store.shared_scripts(domain).await?;
        let set = compile_off_thread(move || ScriptSet {
            state: version,
            written_names: scripts.iter().flat_map(|it| written_mailboxes(&it.text)).collect(),
            by_name: (scripts.into_iter())
                .map(|script| (script.name, compiled(&script.text)))
                .collect(),
            ..ScriptSet::default()
        });
        let set = set.await?;
        self.shared.insert(key, Arc::clone(&set));
        Ok(Some(set))
    }
}

impl Chain {
    /// Builds a chain of the forwarding setting alone; `None` if it has no targets.
    pub(crate) fn of_forwarding(forwarding: Forwarding) -> Option<Chain> {
        let script = compiled(forwarding_script(&forwarding)?.as_bytes());
        let own = ScriptSet { forwarding, ..ScriptSet::default() };
        let mut chain = Chain { own: Some(Arc::new(own)), ..Chain::default() };
        chain.push("forwarding".to_owned(), Some(Setting::Forwarding), &script, true);
        if let Some(last) = chain.scripts.last_mut() {
            last.joins_next = false;
        }
        Some(chain)
    }

    /// Sieve state of the account.
    pub(crate) fn state(&self) -> u64 {
        self.own.as_ref().map_or(0, |own| own.state)
    }

    /// Senders that the user has blocked in the webmail, in lower case.
    pub(crate) fn blocked_senders(&self) -> &[Address] {
        let senders = self.own.as_ref().map(|own| own.blocked_senders.as_slice());
        senders.unwrap_or_default()
    }

    /// Forwarding setting of the account.
    pub(crate) fn forwarding(&self) -> Option<&Forwarding> {
        self.own.as_ref().map(|own| &own.forwarding)
    }

    /// True if the script at `index` belongs to the site.
    pub(crate) fn is_sites(&self, index: usize) -> bool {
        let (Some(entry), Some(site)) = (self.scripts.get(index), &self.site) else {
            return false;
        };
        let mut scripts = site.by_name.values().flatten();
        scripts.any(|script| Arc::ptr_eq(script, &entry.script))
    }

    /// Lists the owners of the script at `index` and of those that it may include.
    pub(crate) fn owners(
        &self,
        index: usize,
        account: AccountId,
        domain: &Domain,
    ) -> Vec<PolicySubject> {
        let Some(entry) = self.scripts.get(index) else {
            return Vec::new();
        };
        let mut includes = Vec::from_iter(entry.script.includes());
        let mut owners = Vec::new();
        if entry.is_users || includes.iter().any(|script| !script.global) {
            owners.push(PolicySubject::Account(account));
            let own = self.own.iter().flat_map(|own| own.by_name.values().flatten());
            includes.extend(own.flat_map(|script| script.includes()));
        }
        if !entry.is_users && !self.is_sites(index) {
            owners.push(PolicySubject::Domain(domain.clone()));
        }
        if self.is_sites(index) || includes.iter().any(|script| script.global) {
            owners.push(PolicySubject::Site);
        }
        owners
    }

    /// True if a script of `owner` has this mailbox name.
    pub(crate) fn has_written(&self, owner: &PolicySubject, name: &str) -> bool {
        let set = match owner {
            PolicySubject::Account(_) => &self.own,
            PolicySubject::Domain(_) => &self.of_domain,
            PolicySubject::Site | PolicySubject::Alias(_) => &self.site,
        };
        set.as_ref().is_some_and(|set| set.written_names.contains(name))
    }

    /// Returns the folder that the webmail's rules mean by `path`, in the script at `index`. Of a
    /// deleted folder and its successor, that is the successor.
    pub(crate) fn rule_folder(&self, index: usize, path: &MailboxName) -> Option<&RuleFolder> {
        let is_users = self.scripts.get(index)?.is_users;
        let folders = self.own.as_ref()?.rule_folders.iter();
        folders.filter(|folder| is_users && folder.path == *path).max_by_key(|folder| folder.id)
    }

    /// Looks up a script for `include`.
    pub(crate) fn included(&self, script: &ScriptRef) -> Option<Compiled> {
        let set = if script.global { &self.site } else { &self.own };
        set.as_ref()?.by_name.get(&script.name).cloned()
    }

    /// Describes an error in a line of the script at `index`. Generated vacation and forwarding
    /// scripts get no line number.
    pub(crate) fn failure(&self, index: usize, line: u32, cause: &str) -> Failure {
        let entry = self.scripts.get(index);
        let setting = entry.and_then(|entry| entry.setting);
        Failure {
            script: entry.map(|entry| entry.name.clone()).unwrap_or_default(),
            setting,
            error: match setting {
                Some(_) => cause.to_owned(),
                None => format!("line {line}: {cause}"),
            },
            is_users: entry.is_none_or(|entry| entry.is_users),
        }
    }

    fn push_shared(&mut self, set: Option<&ScriptSet>, owner: &str, name: &str) {
        if let Some(compiled) = set.and_then(|set| set.by_name.get(name)) {
            self.push(format!("{owner}/{name}"), None, compiled, false);
        }
    }

    fn push(
        &mut self,
        name: String,
        setting: Option<Setting>,
        compiled: &Compiled,
        is_users: bool,
    ) {
        match compiled {
            Ok(script) => self.scripts.push(ChainScript {
                name,
                script: Arc::clone(script),
                joins_next: is_users,
                setting,
                is_users,
            }),
            Err(errors) => self.failures.push(Failure {
                script: name,
                setting,
                error: (errors.0.first().map(|error| match setting {
                    Some(_) => error.message.clone(),
                    None => error.to_string(),
                }))
                .unwrap_or_default(),
                is_users,
            }),
        }
    }
}

impl ScriptSet {
    fn of_account(snapshot: &SieveSnapshot) -> ScriptSet {
        let sieve = &snapshot.sieve;
        let mut set = ScriptSet {
            state: sieve.delivery_state(),
            forwarding: sieve.forwarding.clone(),
            ..ScriptSet::default()
        };
        for (name, setting, text) in [
            ("forwarding", Setting::Forwarding, forwarding_script(&sieve.forwarding)),
            ("vacation", Setting::Vacation, vacation_script(sieve)),
        ] {
            let script =
                text.map(|text| (name.to_owned(), Some(setting), compiled(text.as_bytes())));
            set.active.extend(script);
        }
        // The active script comes first, so that the others cannot use up its memory.
        let mut scripts = Vec::from_iter(&sieve.scripts);
        scripts.sort_by_key(|info| sieve.active != Some(info.id));
        let mut compiler = SetCompiler::default();
        for info in scripts {
            let Some(text) = snapshot.text(info.id) else {
                continue;
            };
            let script = compiler.compile(text).map(Arc::new);
            if sieve.active == Some(info.id) {
                set.active.push((info.name.clone(), None, script.clone()));
            }
            let active = set.active.iter().filter_map(|(.., script)| script.as_ref().ok());
            let is_included = active
                .flat_map(|script| script.includes())
                .any(|it| !it.global && it.name == info.name);
            if is_included || sieve.active == Some(info.id) {
                set.rule_folders.extend(rule_folders(text));
                set.blocked_senders.extend(blocked_senders(text));
            }
            if script.is_ok() {
                set.written_names.extend(written_mailboxes(text));
            }
            set.by_name.insert(info.name.clone(), script);
        }
        set
    }

    fn memory_bytes(&self) -> usize {
        let active = self.active.iter().map(|(.., script)| script);
        let mut scripts = Vec::from_iter(self.by_name.values().chain(active).flatten());
        // The active script counts once: an entry that outweighs the cache would never be kept.
        scripts.sort_by_key(|script| Arc::as_ptr(script));
        scripts.dedup_by_key(|script| Arc::as_ptr(script));
        let bytes = scripts.iter().map(|script| script.memory_bytes());
        let folders =
            self.rule_folders.iter().map(|it| size_of::<RuleFolder>() + it.path.as_str().len());
        let names = self.written_names.iter().map(|name| size_of::<String>() + name.len());
        ENTRY_OVERHEAD_BYTES + bytes.chain(folders).chain(names).sum::<usize>()
    }
}

fn compiled(text: &[u8]) -> Compiled {
    compile(text, &CompileOptions::default()).map(Arc::new)
}

async fn compile_off_thread(
    work: impl FnOnce() -> ScriptSet + Send + 'static,
) -> Result<Arc<ScriptSet>, StoreError> {
    let set = spawn_blocking(work).await.map(Arc::new);
    set.map_err(|error| StoreError::Internal(error.to_string()))
}

fn new_cache<K: std::hash::Hash + Eq + Send + Sync + 'static>() -> Cache<K, Arc<ScriptSet>> {
    Cache::builder()
        .max_capacity(MemoryShare::SieveScripts.bytes() / CACHES)
        .max_entry_weight(MemoryShare::SieveScripts.entry_bytes_max())
        .eviction_policy(EvictionPolicy::Lru)
        .weigher(|_, set: &Arc<ScriptSet>| u32::try_from(set.memory_bytes()).unwrap_or(u32::MAX))
        .build()
}
