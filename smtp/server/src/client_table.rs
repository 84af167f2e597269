//! Finds a client's entry in the table `[[smtp_client]]`.

use std::net::IpAddr;

use mailrook_auth::{AccountBindings, BoundSetting};
use mailrook_config::SmtpClientConfig;
use mailrook_hooks::smtp_filter::ClientFiltering;
use mailrook_store_api::{AccountDirectory, StoreError, meta::AccountRecord};
use mailrook_types::AddressPattern;

use crate::SmtpServerSettings;

impl SmtpServerSettings {
    pub(crate) fn client_by_address(&self, ip: Option<IpAddr>) -> Option<&SmtpClientConfig> {
        let (ip, mut entries) = (ip?, self.clients.iter());
        entries.find(|entry| entry.networks.iter().any(|network| network.0.contains(ip)))
    }

    /// Returns the filtering of a client's inbound mail. A client on a Unix socket is trusted.
    pub(crate) fn inbound_filtering(&self, ip: Option<IpAddr>) -> ClientFiltering {
        match ip {
            Some(_) => self.client_by_address(ip).map(filtering).unwrap_or_default(),
            None => ClientFiltering {
                hooks: false,
                spam_filter: false,
                senders_authenticated: true,
                ..ClientFiltering::default()
            },
        }
    }

    pub(crate) fn is_mail_server(&self, ip: Option<IpAddr>) -> bool {
        let entry = self.client_by_address(ip);
        entry.is_some_and(SmtpClientConfig::is_mail_server)
    }

    /// Finds the entry of an account. A listed address stands for the account that it is bound to.
    pub(crate) async fn client_by_login(
        &self,
        account: &AccountRecord,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<&SmtpClientConfig>, StoreError> {
        if self.clients.iter().all(|entry| entry.logins.is_empty()) {
            return Ok(None);
        }
        let bindings = AccountBindings::read(BoundSetting::SmtpLogins, directory).await?;
        let own = bindings.entries_of(account.id, directory).await?;
        Ok(self.clients.iter().find(|entry| {
            entry.logins.iter().any(|login| match login.named() {
                Some(AddressPattern::Address(listed)) if bindings.contains(listed) => {
                    own.contains(&listed.to_lowercase())
                }
                pattern => pattern.is_none_or(|pattern| pattern.matches(&account.address)),
            })
        }))
    }

    pub(crate) fn client_by_user(&self, uid: u32, name: Option<&str>) -> Option<&SmtpClientConfig> {
        self.clients.iter().find(|entry| {
            let mut users = entry.local_users.iter();
            users.any(|user| Some(user.as_str()) == name || user.parse::<u32>() == Ok(uid))
        })
    }
}

/// Returns the filtering of the inbound mail of an entry's clients.
pub(crate) fn filtering(entry: &SmtpClientConfig) -> ClientFiltering {
    ClientFiltering {
        hooks: entry.hooks(),
        spam_filter: entry.spam_filter(),
        is_gateway: entry.gateway(),
        senders_authenticated: entry.senders_authenticated(),
        spam_header: entry.spam_header.clone(),
        spam_value: entry.spam_value().to_owned(),
        own_hops: entry.networks.iter().chain(&entry.inner_hops).map(|network| network.0).collect(),
    }
}
