//! Applies the client's rights to the envelope. A sender outside them makes the transaction inbound
//! mail, wherever a stranger could deliver it.

use std::sync::Arc;

use mailrook_hooks::smtp_filter::HelloInfo;
use mailrook_net::Stream;
use mailrook_smtp_proto::{SmtpReply, SmtpServiceKind};
use mailrook_store_api::meta::LoginAccount;
use mailrook_types::ReversePath;

use super::SessionDriver;
use crate::{
    client_rights::{ClientRights, Right},
    policy,
};

impl SessionDriver {
    /// Returns the client's rights, whether or not the current transaction is within them.
    pub(super) fn rights(&self) -> Option<&ClientRights> {
        let permission = self.client_permission.as_deref();
        permission.map(|it| &it.rights).or(self.login_rights.as_deref())
    }

    /// Gives the client its full rights for a new transaction.
    pub(super) async fn reset_rights(&mut self) -> Result<(), SmtpReply> {
        if let Some(permission) = &self.client_permission {
            self.user = Some(Box::new(permission.pseudo_account()));
            self.relay_permission = Some(Arc::clone(permission));
        } else if let Some(user) = &self.user {
            let directory = &*self.shared.dependencies.directory;
            let entry = Box::pin(self.shared.settings.client_by_login(&user.record, directory));
            let entry = entry.await.map_err(|error| policy::store_unreachable(&error))?;
            self.login_rights = entry.map(|entry| Box::new(ClientRights::new(entry)));
        }
        Ok(())
    }

    /// True for a program that runs `sendmail`.
    pub(super) fn is_program(&self) -> bool {
        let permission = self.client_permission.as_deref();
        permission.is_some_and(|permission| permission.is_for_programs())
    }

    /// Makes the client a stranger for this transaction if its permission does not cover the sender.
    pub(super) fn drop_permission_unless_allowed(&mut self, sender: &ReversePath) {
        let takes_inbound = self.endpoint.service == SmtpServiceKind::Mx || self.is_program();
        let permission = self.relay_permission.as_deref();
        if takes_inbound && permission.is_some_and(|it| it.check_sender(sender).is_err()) {
            (self.user, self.relay_permission) = (None, None);
        }
    }

    pub(super) fn check_login_sender(
        &self,
        sender: &ReversePath,
        user: &LoginAccount,
    ) -> Result<(), SmtpReply> {
        let checked = policy::check_sender(sender, &user.senders);
        match (self.rights(), sender) {
            (Some(rights), ReversePath::Address(sender)) if rights.allows_sender(sender) => Ok(()),
            (Some(rights), _) => checked.map_err(|reply| Right::Senders.explain(rights, reply)),
            (None, _) => checked,
        }
    }

    /// Selects the filter session for the new transaction.
    pub(super) async fn select_filter(&mut self) -> Result<(), SmtpReply> {
        let (service, filtering) = match (&self.user, self.rights()) {
            (Some(_), rights) => {
                (SmtpServiceKind::Submission, ClientRights::submission_filtering(rights))
            }
            (None, Some(rights)) => (SmtpServiceKind::Mx, rights.filtering.clone()),
            (None, None) => return Ok(()),
        };
        let tls = self.stream.as_ref().and_then(Stream::tls_info);
        let tls = tls.as_ref();
        let hello = self.hello.as_ref().map(|name| HelloInfo { name, tls });
        self.filter.switch_to(service, filtering, hello).await
    }

    /// True if the client passes on somebody else's mail in the current transaction.
    pub(super) fn has_foreign_sender(&self) -> bool {
        let both = self.rights().zip(self.transaction.as_ref());
        both.is_some_and(|(rights, open)| {
            rights.is_foreign(&open.mail.reverse_path, self.logged_in())
        })
    }

    /// Names the missing right, if `reply` denies relaying to a client that has an entry.
    pub(super) fn explain_relay_denial(&self, sender: &ReversePath, reply: SmtpReply) -> SmtpReply {
        if reply.text != policy::RELAYING_DENIED {
            return reply;
        }
        if let Some(permission) = &self.client_permission
            && permission.rights.may_relay
            && let Err(refusal) = permission.check_sender(sender)
        {
            return refusal;
        }
        let entry = self.shared.settings.client_by_address(self.ip());
        let inbound_only = entry.filter(|entry| !entry.relay()).map(ClientRights::new);
        match self.rights().or(inbound_only.as_ref()) {
            Some(rights) => Right::Relay.explain(rights, reply),
            None => reply,
        }
    }
}
