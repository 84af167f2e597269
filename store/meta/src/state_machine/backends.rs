//! Commands that manage external back ends, and assign accounts and domains to them.

use mailrook_kv::{KvError, encode};
use mailrook_types::{AccountId, Domain};

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{
    AccountHome, BACKEND_BYTES_MAX, BACKEND_LOGIN_BYTES_MAX, BACKEND_NAME_BYTES_MAX, BACKENDS_MAX,
    Backend, BackendRecord, MetaRefusal, MetaReply, key,
    tables::{delete, postmaster_of, put},
};

impl CommandHandler<'_, '_> {
    pub(super) fn put_backend(&mut self, backend: Backend, epoch_before: u64) -> HandlerResult {
        check_backend(&backend)?;
        let count = self.tables().counter(key::BACKENDS)?;
        let (accounts, domains) = match (self.tables().backend(&backend.name)?, epoch_before) {
            (None, 0) if count >= BACKENDS_MAX => {
                return Err(limit(format!("there are at most {BACKENDS_MAX} back ends")));
            }
            (None, 0) => {
                put(self.view, key::counter(key::BACKENDS), &(count + 1));
                (0, 0)
            }
            (None, _) => return Err(MetaRefusal::NoSuchBackend(backend.name).into()),
            (Some(_), 0) => return Err(MetaRefusal::BackendExists(backend.name).into()),
            (Some(present), _) => {
                check_epoch(epoch_before, present.epoch)?;
                (present.accounts, present.domains)
            }
        };
        check_unique_logins(&backend, domains)?;
        let epoch = self.next_epoch()?;
        self.put_backend_record(&BackendRecord { backend, epoch, accounts, domains });
        Ok(MetaReply::Epoch(epoch))
    }

    pub(super) fn remove_backend(&mut self, name: String) -> HandlerResult {
        let record = self.require_backend(&name)?;
        if record.is_in_use() {
            return Err(MetaRefusal::BackendInUse {
                name,
                accounts: record.accounts,
                domains: record.domains,
            }
            .into());
        }
        self.refuse_if_passwords_at(&name)?;
        let count = self.tables().counter(key::BACKENDS)?.saturating_sub(1);
        put(self.view, key::counter(key::BACKENDS), &count);
        delete(self.view, key::backend(&name));
        Ok(MetaReply::Done)
    }

    pub(super) fn set_home(
        &mut self,
        account: AccountId,
        epoch_before: u64,
        home: AccountHome,
    ) -> HandlerResult {
        let record = self.tables().account(account)?;
        let mut record = record.ok_or(MetaRefusal::AccountRemoved(account))?;
        check_epoch(epoch_before, record.home_epoch)?;
        self.check_home(&home)?;
        self.check_held_home(&record, &home)?;
        if record.home != home {
            self.count_home(&record.home, -1)?;
            self.count_home(&home, 1)?;
            record.home = home;
            self.refer_password_to_home(&mut record)?;
            super::revocations::end_sessions(&mut record);
        }
        record.home_epoch = self.next_epoch()?;
        self.put_account(&record);
        Ok(MetaReply::Account(Box::new(record)))
    }

    pub(super) fn set_domain_backend(
        &mut self,
        domain: Domain,
        backend: Option<String>,
    ) -> HandlerResult {
        let mut row = self.require_primary_domain(&domain)?;
        if let Some(name) = &backend {
            self.refuse_held_domain(&domain)?;
            let record = self.require_backend(name)?;
            let added = u64::from(row.record.backend != backend);
            check_unique_logins(&record.backend, record.domains + added)?;
            if row.record.catch_all.is_some() {
                return Err(MetaRefusal::CatchAllWithBackend(domain).into());
            }
        }
        self.count_domain(row.record.backend.as_deref(), -1)?;
        self.count_domain(backend.as_deref(), 1)?;
        if row.record.backend.is_some() && row.record.backend != backend {
            self.recheck_all_sessions()?;
        }
        row.record.backend = backend;
        self.put_domain(&row);
        if row.record.backend.is_some() {
            self.remove_default_alias(&postmaster_of(&domain))?;
        }
        Ok(MetaReply::Done)
    }

    pub(super) fn check_home(&self, home: &AccountHome) -> Result<(), HandlerError> {
        let Some(home) = home.external() else {
            return Ok(());
        };
        self.require_backend(&home.backend)?;
        match home.login.as_deref().is_none_or(is_login_name) {
            true => Ok(()),
            false => Err(invalid(format!(
                "a login name has 1 to {BACKEND_LOGIN_BYTES_MAX} bytes, none a control character"
            ))),
        }
    }

    /// Adjusts the account count of the external back end that `home` refers to.
    pub(super) fn count_home(&mut self, home: &AccountHome, change: i64) -> Result<(), KvError> {
        if let Some(home) = home.external()
            && let Some(mut record) = self.tables().backend(&home.backend)?
        {
            record.accounts = record.accounts.saturating_add_signed(change);
            self.put_backend_record(&record);
        }
        Ok(())
    }

    /// Adjusts the domain count of a back end.
    pub(super) fn count_domain(&mut self, name: Option<&str>, change: i64) -> Result<(), KvError> {
        if let Some(name) = name
            && let Some(mut record) = self.tables().backend(name)?
        {
            record.domains = record.domains.saturating_add_signed(change);
            self.put_backend_record(&record);
        }
        Ok(())
    }

    /// Derives an epoch from the directory's revision, which does not repeat after a recovery.
    pub(super) fn next_epoch(&self) -> Result<u64, KvError> {
        Ok(self.tables().counter(key::REVISION)? + 1)
    }

    fn require_backend(&self, name: &str) -> Result<BackendRecord, HandlerError> {
        let record = self.tables().backend(name)?;
        record.ok_or_else(|| MetaRefusal::NoSuchBackend(name.to_owned()).into())
    }

    fn put_backend_record(&mut self, record: &BackendRecord) {
        put(self.view, key::backend(&record.backend.name), record);
    }
}

fn check_epoch(before: u64, now: u64) -> Result<(), HandlerError> {
    match before == now {
        true => Ok(()),
        false => Err(MetaRefusal::EpochChanged { before, now }.into()),
    }
}

/// Refuses to map several domains to the same login names: a user whose account is disabled or cut
/// over could still log in under another of those domains.
fn check_unique_logins(backend: &Backend, domains: u64) -> Result<(), HandlerError> {
    let format = backend.login_format.replace("%%", "-");
    if domains > 1 && backend.takes_logins() && !format.contains("%u") && !format.contains("%d") {
        return Err(invalid(
            "a back end whose login format omits the domain can serve only one domain: assign the \
             others to a second back end that has only --lmtp or --smtp",
        ));
    }
    Ok(())
}

fn check_backend(backend: &Backend) -> Result<(), HandlerError> {
    let name = &backend.name;
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_');
    if !(1..=BACKEND_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(invalid(format!(
            "a back end's name has 1 to {BACKEND_NAME_BYTES_MAX} lower-case letters, digits, dots, \
             hyphens and underscores"
        )));
    }
    if !backend.takes_logins() && backend.delivery.is_none() {
        return Err(invalid("a back end needs an IMAP, POP3, ManageSieve, LMTP or SMTP server"));
    }
    let format = backend.login_format.replace("%%", "-");
    let names_user = format.contains("%u") || format.contains("%n");
    let mut variables = format.split('%').skip(1);
    let is_known = variables.all(|rest| rest.starts_with(['u', 'n', 'd']));
    if !(names_user && is_known && is_login_name(&format)) {
        return Err(invalid(
            "a login format contains %u (the address) or %n (its local part), and may contain %d \
             (its domain) and %%",
        ));
    }
    if encode(backend).len() > BACKEND_BYTES_MAX {
        return Err(limit(format!(
            "a back end with its certificates and keys has at most {BACKEND_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

fn is_login_name(name: &str) -> bool {
    (1..=BACKEND_LOGIN_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}
