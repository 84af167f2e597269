//! Plans the changes of accounts.

use mailrook_account_sync::Link;
use mailrook_admin_api::{
    AdminRequest, DeclaredAccount, DeclaredQuota, FIRST_PASSWORD, LimitSetting, Secret,
};
use mailrook_directory::display_name::DisplayName;
use mailrook_store_api::meta::{
    AccountRecord, MetaCommand, MetaRefusal, NewAccount, PolicySubject,
};
use mailrook_types::Address;

use super::planner::{Planner, Refusal};

impl Planner {
    pub(super) fn plan_account(&mut self, account: &DeclaredAccount) -> Result<(), Refusal> {
        self.key = Some("address");
        let address = &account.address;
        self.claim(&address.to_lowercase().to_string())?;
        let is_new = self.draft.account(address)?.is_none();
        if is_new {
            self.add_account(account)?;
        }
        let record = self.known_account(address)?;
        if let Some(quota) = account.quota {
            self.plan_quota(&record, quota)?;
        }
        if let Some(name) = &account.name {
            self.plan_name(&record, name)?;
        }
        // A password that was removed has raised the version, and must not come back.
        let never_had_one = record.credentials.is_empty() && record.credentials_version == 1;
        if account.has_password && !is_new && never_had_one {
            self.key = Some("password_file");
            self.refuse_synced(PolicySubject::Account(record.id), |_| true)?;
            let (name, blank) = (FIRST_PASSWORD.to_owned(), Secret::new(String::new()));
            let call = AdminRequest::password_add(address.clone(), name, Vec::new(), blank);
            self.add_step(format!("set the first password of {address}"), &call.request)?;
        }
        Ok(())
    }

    pub(super) fn known_account(&self, address: &Address) -> Result<AccountRecord, Refusal> {
        let record = self.draft.account(address)?;
        record.ok_or_else(|| MetaRefusal::NoSuchAccount(address.clone()).into())
    }

    fn add_account(&mut self, account: &DeclaredAccount) -> Result<(), Refusal> {
        let address = &account.address;
        if self.draft.alias(address)?.is_some() {
            let text = format!(
                "{address} already exists as an alias: if the account was renamed, declare its new \
                 address; otherwise run `mailrook alias remove {address}`"
            );
            return Err(text.into());
        }
        let bytes = account.quota.and_then(|quota| quota.bytes?.to_stored());
        let messages = account.quota.and_then(|quota| quota.messages?.to_stored());
        self.execute(MetaCommand::AddAccount(NewAccount {
            address: address.clone(),
            credential: None,
            quota_storage_bytes: bytes,
            quota_messages: messages,
        }))?;
        let call = AdminRequest::account_add(address.clone(), None, bytes, messages);
        let domain = self.draft.domain(&address.domain)?;
        let text = match domain.and_then(|domain| domain.backend) {
            Some(backend) => format!(
                "add the account {address} (warning: it will not see any mail at back end {backend}; \
                 to keep the user there, run `mailrook backend assign {backend} {address}`)"
            ),
            None => format!("add the account {address}"),
        };
        self.add_step(text, &call.request)
    }

    fn plan_quota(&mut self, record: &AccountRecord, quota: DeclaredQuota) -> Result<(), Refusal> {
        self.key = Some("quota");
        let address = &record.address;
        let [bytes, count] =
            [quota.bytes, quota.messages].map(|limit| limit.map(LimitSetting::to_stored));
        let storage_bytes = bytes.unwrap_or(record.quota_storage_bytes);
        let messages = count.unwrap_or(record.quota_messages);
        if storage_bytes != record.quota_storage_bytes {
            self.refuse_synced(PolicySubject::Account(record.id), |link| link.has_quota)?;
        } else if messages == record.quota_messages {
            return Ok(());
        }
        self.execute(MetaCommand::SetQuota { address: address.clone(), storage_bytes, messages })?;
        let text = format!("set the quota of {address}: {}", describe_quota(quota));
        let call = AdminRequest::account_quota(address.clone(), bytes, count);
        self.add_step(text, &call.request)
    }

    fn plan_name(&mut self, record: &AccountRecord, text: &str) -> Result<(), Refusal> {
        self.key = Some("name");
        let (address, owner) = (&record.address, PolicySubject::Account(record.id));
        let wanted = DisplayName::parse(text)?;
        let link = self.policy::<Link>(&Link::key(owner.clone()))?;
        let synced = link.and_then(|link| DisplayName::sanitize(link.name.as_deref()?));
        if wanted == synced.or(self.policy(&DisplayName::key(record.id))?) {
            return Ok(());
        }
        self.refuse_synced(owner, |link| link.name.is_some())?;
        self.change_policy(DisplayName::change(record.id, wanted.as_ref()))?;
        let call = AdminRequest::account_name(address.clone(), text.to_owned());
        self.add_step(format!("set the name of {address} to {text:?}"), &call.request)
    }
}

/// Formats the declared limits: `bytes 5000, messages none`.
pub(super) fn describe_quota(quota: DeclaredQuota) -> String {
    let bytes = quota.bytes.map(|limit| format!("bytes {limit}"));
    let messages = quota.messages.map(|limit| format!("messages {limit}"));
    Vec::from_iter(bytes.into_iter().chain(messages)).join(", ")
}
