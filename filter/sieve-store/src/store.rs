//! [`SieveStore`] and its methods for users' scripts.

use std::sync::Arc;

use futures::future::BoxFuture;
use mailrook_config::{MailRouteConfig, MailRouteDomain, SieveConfig};
use mailrook_namespaces::NamespaceCache;
use mailrook_sieve::{CompileOptions, Diagnostic, Limits, Script};
use mailrook_store_api::{
    AccountDirectory, Mailstore, MailstoreCalls, StoreError,
    meta::PolicySubject,
    shard::{
        CommandRefusal, ScriptText, SieveChange, SieveOperation, account_operation,
        limits::SCRIPTS_BYTES_MAX, shard_query,
    },
};
use mailrook_types::AccountId;
use tokio::sync::{Semaphore, watch};

use crate::{
    AccountSieve, ScriptId, ScriptInfo, ScriptRef, ScriptSelection, SieveChanged, SieveError,
    SieveSnapshot, check_script_name,
    redirects::{Refuse, without_invalid_redirects},
};

/// Maximum concurrent compilations, so that uploads of large scripts cannot occupy all cores.
const COMPILATIONS_MAX: usize = 2;

/// Access to Sieve scripts, vacation and forwarding. Clones are cheap.
#[derive(Clone)]
pub struct SieveStore {
    pub(crate) mailstore: Arc<dyn Mailstore>,
    pub(crate) directory: Arc<dyn AccountDirectory>,
    config: watch::Sender<SieveConfig>,
    /// Domains that have a configured route, in lower case.
    pub(crate) routed_domains: Arc<[String]>,
    compilations: Arc<Semaphore>,
    pub(crate) namespaces: Arc<NamespaceCache>,
}

/// Script with its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredScript {
    /// ID, name, size and digest.
    pub info: ScriptInfo,
    /// True if it runs at delivery.
    pub is_active: bool,
    /// Text, byte for byte as it was stored.
    pub text: Vec<u8>,
}

/// Result of storing or renaming a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedScript {
    /// ID of the script.
    pub id: ScriptId,
    /// State numbers before and after.
    pub changed: SieveChanged,
    /// Warnings of the compiler, and about the targets of redirects and includes.
    pub warnings: Vec<Diagnostic>,
}

impl SieveStore {
    /// Creates the service. `directory` should be the cached one.
    pub fn new(
        mailstore: Arc<dyn Mailstore>,
        directory: Arc<dyn AccountDirectory>,
        config: SieveConfig,
    ) -> SieveStore {
        SieveStore {
            mailstore,
            directory,
            config: watch::Sender::new(config),
            routed_domains: Arc::new([]),
            namespaces: Arc::default(),
            compilations: Arc::new(Semaphore::new(COMPILATIONS_MAX)),
        }
    }

    /// Accepts redirect targets in the domains of these routes, even if the domain name has no dot.
    pub fn with_routes(mut self, routes: &[MailRouteConfig]) -> SieveStore {
        let named = routes.iter().filter_map(|route| match &route.domain {
            MailRouteDomain::Exactly(name) => Some(name.to_string().to_lowercase()),
            MailRouteDomain::Below(_) | MailRouteDomain::All => None,
        });
        self.routed_domains = named.collect();
        self
    }

    /// Returns a service that reads another directory, with caches of its own.
    #[must_use]
    pub fn with_directory(&self, directory: Arc<dyn AccountDirectory>) -> SieveStore {
        SieveStore { directory, namespaces: Arc::default(), ..self.clone() }
    }

    /// Table `[sieve]` of the configuration.
    pub fn config(&self) -> SieveConfig {
        self.config.borrow().clone()
    }

    /// Changes the limits, also of all clones.
    pub fn set_config(&self, config: SieveConfig) {
        self.config.send_replace(config);
    }

    /// Configured limits for running a script.
    pub fn run_limits(&self) -> Limits {
        Limits { actions_max: self.config().actions_max as usize, ..Limits::default() }
    }

    /// Reads the script list, vacation and forwarding, with their state numbers.
    pub async fn list(&self, account: AccountId) -> Result<AccountSieve, SieveError> {
        Ok(self.snapshot(account, ScriptSelection::None).await?.sieve)
    }

    /// Reads one script.
    pub async fn get(
        &self,
        account: AccountId,
        script: ScriptRef,
    ) -> Result<StoredScript, SieveError> {
        let selection = ScriptSelection::One(script.clone());
        let SieveSnapshot { sieve, mut texts } = self.snapshot(account, selection).await?;
        let found = sieve.script(&script).zip(texts.pop());
        let (info, (_, text)) = found.ok_or(SieveError::NoSuchScript)?;
        Ok(StoredScript { info: info.clone(), is_active: sieve.active == Some(info.id), text })
    }

    /// Reads all that delivery needs in one round trip: the settings, and if a script is active,
    /// the texts of all scripts, since it may include them. Compile them with
    /// [`CompileOptions::default`], so that lowering `script_size_max` breaks no stored script.
    pub async fn for_delivery(&self, account: AccountId) -> Result<SieveSnapshot, SieveError> {
        self.snapshot(account, ScriptSelection::ForDelivery).await
    }

    /// Reads the script list and the settings together with the selected texts.
    pub async fn snapshot(
        &self,
        account: AccountId,
        texts: ScriptSelection,
    ) -> Result<SieveSnapshot, SieveError> {
        let query = shard_query::sieve(account, texts);
        let snapshot = self.mailstore.read_account(account, query).await?;
        Ok(*snapshot.ok_or(SieveError::NoSuchAccount)?)
    }

    /// Checks a user's script without storing it (RFC 5804 §2.12), and returns its warnings. A
    /// `redirect` that the site forbids is an error, unless one of the account's scripts has it.
    pub async fn check(
        &self,
        account: AccountId,
        text: &[u8],
    ) -> Result<Vec<Diagnostic>, SieveError> {
        self.check_script(account, text, ScriptSelection::All, Refuse::Forbidden).await
    }

    /// Checks that a script of `size` bytes could be stored under `name` (RFC 5804 §2.5).
    pub async fn have_space(
        &self,
        account: AccountId,
        name: &str,
        size: u64,
    ) -> Result<(), SieveError> {
        check_script_name(name)?;
        self.check_size(size)?;
        let sieve = self.list(account).await?;
        let replaced = sieve.script(&ScriptRef::Name(name.to_owned()));
        if replaced.is_none() && sieve.scripts.len() as u64 >= self.config().scripts_max {
            return Err(SieveError::TooManyScripts);
        }
        let freed = replaced.map_or(0, |info| u64::from(info.size));
        match sieve.script_bytes() - freed + size > SCRIPTS_BYTES_MAX {
            true => Err(SieveError::NoSpace),
            false => Ok(()),
        }
    }

    /// Checks and stores a script. One with the same name is replaced, and keeps its ID and
    /// whether it is active (RFC 5804 §2.6). A `redirect` to an unknown address is only a warning,
    /// so that scripts can be imported before all accounts exist.
    pub async fn put(
        &self,
        account: AccountId,
        name: &str,
        text: &[u8],
        if_in_state: Option<u64>,
    ) -> Result<SavedScript, SieveError> {
        self.store(account, name, text, Refuse::Forbidden, if_in_state).await
    }

    /// Like [`SieveStore::put`], for a client that saves a script by deleting and uploading it, as
    /// SOGo does. A refusal would leave the user without filters, so a `redirect` that the site
    /// forbids is only a warning. Delivery does not carry it out. SOGo also lets users type anything
    /// as a target, so an invalid `redirect` on a line of its own becomes one that delivery refuses.
    pub async fn put_after_delete(
        &self,
        account: AccountId,
        name: &str,
        text: &[u8],
    ) -> Result<SavedScript, SieveError> {
        self.check_size(text.len() as u64)?;
        let errors = match self.compile_unrestricted(text).await {
            Err(SieveError::InvalidScript(errors)) => errors.0,
            _ => Vec::new(),
        };
        let text = without_invalid_redirects(text, &errors);
        let mut saved = self.store(account, name, &text, Refuse::Nothing, None).await?;
        saved.warnings.splice(0..0, errors);
        Ok(saved)
    }

    /// Like [`SieveStore::put`], but fails with [`SieveError::AlreadyExists`] instead of replacing.
    /// JMAP has no warnings, so a `redirect` to an unknown address is refused.
    pub async fn create(
        &self,
        account: AccountId,
        name: &str,
        text: &[u8],
        if_in_state: Option<u64>,
    ) -> Result<SavedScript, SieveError> {
        self.store(account, name, text, Refuse::Undeliverable, if_in_state).await
    }

    /// Atomically changes the name or the text of a script, or both. A `redirect` to an unknown
    /// address is refused, unless the script has it already.
    pub async fn update(
        &self,
        account: AccountId,
        script: ScriptRef,
        name: Option<&str>,
        text: Option<&[u8]>,
        if_in_state: Option<u64>,
    ) -> Result<SavedScript, SieveError> {
        name.map_or(Ok(()), check_script_name)?;
        let stored = ScriptSelection::One(script.clone());
        let change = SieveChange::Update {
            script,
            name: name.map(str::to_owned),
            text: text.map(|text| ScriptText::Inline(text.to_vec())),
        };
        let save = Box::pin(self.change(account, change, if_in_state));
        let Some(text) = text else {
            return saved(save.await?, Vec::new());
        };
        let mut warnings = self.check_script(account, text, stored, Refuse::Undeliverable).await?;
        let owner = PolicySubject::Account(account);
        let (changed, name_warnings) = self.save_with_names(owner, text, save).await?;
        warnings.extend(name_warnings);
        saved(changed, warnings)
    }

    /// Renames a script. An active one stays active (RFC 5804 §2.11.1).
    pub async fn rename(
        &self,
        account: AccountId,
        script: ScriptRef,
        name: &str,
        if_in_state: Option<u64>,
    ) -> Result<SieveChanged, SieveError> {
        let saved = self.update(account, script, Some(name), None, if_in_state);
        Ok(saved.await?.changed)
    }

    /// Makes a script the only active one; `None` deactivates the active one, if any (RFC 5804
    /// §2.8).
    pub async fn activate(
        &self,
        account: AccountId,
        script: Option<ScriptRef>,
        if_in_state: Option<u64>,
    ) -> Result<SieveChanged, SieveError> {
        let change = SieveChange::Activate(script);
        self.change(account, change, if_in_state).await
    }

    /// Deletes an inactive script (RFC 5804 §2.10).
    pub async fn delete(
        &self,
        account: AccountId,
        script: ScriptRef,
        if_in_state: Option<u64>,
    ) -> Result<SieveChanged, SieveError> {
        let change = SieveChange::Delete(script);
        self.change(account, change, if_in_state).await
    }

    fn store<'a>(
        &'a self,
        account: AccountId,
        name: &'a str,
        text: &'a [u8],
        refuse: Refuse,
        if_in_state: Option<u64>,
    ) -> BoxFuture<'a, Result<SavedScript, SieveError>> {
        Box::pin(async move {
            check_script_name(name)?;
            let stored = ScriptSelection::One(ScriptRef::Name(name.to_owned()));
            let mut warnings = self.check_script(account, text, stored, refuse).await?;
            let change = SieveChange::Put {
                name: name.to_owned(),
                text: ScriptText::Inline(text.to_vec()),
                // Only `create` is that strict.
                may_replace: refuse != Refuse::Undeliverable,
                scripts_max: u32::try_from(self.config().scripts_max).unwrap_or(u32::MAX),
            };
            let save = Box::pin(self.change(account, change, if_in_state));
            let owner = PolicySubject::Account(account);
            let (changed, name_warnings) = self.save_with_names(owner, text, save).await?;
            warnings.extend(name_warnings);
            saved(changed, warnings)
        })
    }

    pub(crate) async fn change(
        &self,
        account: AccountId,
        change: SieveChange,
        if_in_state: Option<u64>,
    ) -> Result<SieveChanged, SieveError> {
        if let SieveChange::Update { script, .. }
        | SieveChange::Activate(Some(script))
        | SieveChange::Delete(script) = &change
            && matches!(script, ScriptRef::Name(name) if check_script_name(name).is_err())
        {
            return Err(SieveError::NoSuchScript);
        }
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let operation = account_operation::sieve(SieveOperation { if_in_state, change });
        let outcome = self.mailstore.write_account(&mut sequence, account, operation);
        match outcome.await? {
            Ok(outcome) => Ok(outcome?),
            Err(CommandRefusal::NoSuchAccount) => Err(SieveError::NoSuchAccount),
            Err(refusal @ CommandRefusal::Limit(_)) => {
                Err(SieveError::Refused(refusal.to_string()))
            }
            Err(refusal) => Err(StoreError::Unavailable(refusal.to_string()).into()),
        }
    }

    /// Checks a user's script that replaces `stored`, and returns its warnings.
    async fn check_script(
        &self,
        account: AccountId,
        text: &[u8],
        stored: ScriptSelection,
        refuse: Refuse,
    ) -> Result<Vec<Diagnostic>, SieveError> {
        self.check_size(text.len() as u64)?;
        let script = self.compile_unrestricted(text).await?;
        let mut warnings = self.check_redirects(account, &script, stored, refuse).await?;
        warnings.extend(self.check_includes(Some(account), &script).await?);
        warnings.extend_from_slice(script.warnings());
        warnings.sort_by_key(|warning| warning.line);
        Ok(warnings)
    }

    /// Compiles a stored script. Returns `None` if it is invalid, as a restored one may be.
    pub(crate) async fn compile_stored(&self, text: &[u8]) -> Result<Option<Script>, SieveError> {
        match self.compile_unrestricted(text).await {
            Ok(script) => Ok(Some(script)),
            Err(SieveError::InvalidScript(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn check_size(&self, size: u64) -> Result<(), SieveError> {
        let size_max = self.config().script_size_max.0;
        match size > size_max {
            true => Err(SieveError::TooLarge(size_max)),
            false => Ok(()),
        }
    }

    /// Compiles on a blocking thread, without the limits that apply to users.
    pub(crate) async fn compile_unrestricted(&self, text: &[u8]) -> Result<Script, SieveError> {
        let permit = Arc::clone(&self.compilations).acquire_owned().await;
        let text = text.to_vec();
        let compiling = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            mailrook_sieve::compile(&text, &CompileOptions::default())
        });
        let compiled = compiling.await;
        let compiled = compiled.map_err(|error| StoreError::Internal(error.to_string()))?;
        compiled.map_err(SieveError::InvalidScript)
    }
}

fn saved(changed: SieveChanged, warnings: Vec<Diagnostic>) -> Result<SavedScript, SieveError> {
    let no_id = || StoreError::Internal("the stored Sieve script has no ID".to_owned());
    let id = changed.script.ok_or_else(no_id)?;
    Ok(SavedScript { id, changed, warnings })
}
