//! Boundary between the client's mailbox names and internal ones, for a user with configured
//! namespaces (RFC 2342).
//!
//! Names in commands are translated here, and those in responses by the session's writer. Only LIST
//! and LSUB, which match patterns against the client's hierarchy, work on client names.

use mailrook_imap_proto::{
    command::{ImapCommand, NotifyMailboxFilter},
    response::ImapResponseCode,
    writer::MailboxNaming,
};
use mailrook_store_api::{StoreError, namespaces::NamespaceView};
use mailrook_types::AccountId;

use crate::{command_result::TaggedResponse, session::ImapSession};

/// Namespaces of a session, as of its login.
#[derive(Debug)]
pub(crate) struct ClientNames(NamespaceView);

impl MailboxNaming for ClientNames {
    fn separator(&self) -> char {
        self.0.layout.separator
    }

    fn client_name(&self, name: &str) -> String {
        self.0.to_client(name)
    }
}

impl ImapSession {
    /// Reads the namespaces of the account that is logging in.
    pub(crate) async fn load_namespaces(&mut self, account: AccountId) -> Result<(), StoreError> {
        let context = &self.context;
        let view = context
            .namespaces
            .view(&*context.directory, account)
            .await?;
        self.client_names = view.map(|view| Box::new(ClientNames(view)));
        Ok(())
    }

    /// Configured namespaces; `None` if the client uses internal names, or has not logged in.
    pub(crate) fn namespaces(&self) -> Option<&NamespaceView> {
        let names = self.account.as_ref().and(self.client_names.as_deref());
        names.map(|names| &names.0)
    }

    /// True if a client name is the level above all personal mailboxes, as INBOX is with the prefix
    /// `INBOX.`.
    pub(crate) fn is_personal_root(&self, name: &str) -> bool {
        let layout = self.namespaces().map(|view| &view.layout);
        let root = layout.and_then(|layout| layout.personal.strip_suffix(layout.separator));
        root.is_some_and(|root| root.eq_ignore_ascii_case(name))
    }

    /// Replaces a client name with the internal one.
    pub(crate) fn translate_name(&self, name: &mut String) -> Result<(), TaggedResponse> {
        let Some(view) = self.namespaces().filter(|_| !name.is_empty()) else {
            return Ok(());
        };
        *name = view.to_internal(name).ok_or_else(|| {
            let example = view.to_client("Sent");
            TaggedResponse::no(format!(
                "no such mailbox; personal names look like {example}"
            ))
            .with_code(ImapResponseCode::NonExistent)
        })?;
        Ok(())
    }

    /// Replaces the client names in a command with internal ones.
    pub(crate) fn translate_command(
        &self,
        command: &mut ImapCommand,
    ) -> Result<(), TaggedResponse> {
        // No wildcard arm, so that a new command cannot be forgotten.
        match command {
            ImapCommand::Create { mailbox, .. }
            | ImapCommand::Delete { mailbox }
            | ImapCommand::Subscribe { mailbox }
            | ImapCommand::Unsubscribe { mailbox }
            | ImapCommand::Status { mailbox, .. }
            | ImapCommand::GetQuotaRoot { mailbox }
            | ImapCommand::SetAcl { mailbox, .. }
            | ImapCommand::DeleteAcl { mailbox, .. }
            | ImapCommand::GetAcl { mailbox }
            | ImapCommand::ListRights { mailbox, .. }
            | ImapCommand::MyRights { mailbox } => self.translate_name(mailbox)?,
            ImapCommand::Select(select) => {
                // RFC 9051 §6.3.2: a failed SELECT closes the selected mailbox, so it must run.
                if self.translate_name(&mut select.mailbox).is_err() {
                    select.mailbox.clear();
                }
            }
            ImapCommand::Rename { from, to } => {
                self.translate_name(from)?;
                self.translate_name(to)?;
            }
            ImapCommand::GetMetadata(get) => self.translate_name(&mut get.mailbox)?,
            ImapCommand::SetMetadata(set) => self.translate_name(&mut set.mailbox)?,
            ImapCommand::Copy(transfer) | ImapCommand::Move(transfer) => {
                self.translate_name(&mut transfer.mailbox)?;
            }
            ImapCommand::Notify(Some(set)) => {
                for group in &mut set.groups {
                    self.translate_filter(&mut group.mailboxes);
                }
            }
            ImapCommand::Capability
            | ImapCommand::Noop
            | ImapCommand::Logout
            | ImapCommand::Unauthenticate
            | ImapCommand::StartTls
            | ImapCommand::Authenticate { .. }
            | ImapCommand::Login { .. }
            | ImapCommand::Enable(_)
            | ImapCommand::Id(_)
            | ImapCommand::CompressDeflate
            | ImapCommand::List(_)
            | ImapCommand::Lsub { .. }
            | ImapCommand::Namespace
            | ImapCommand::Idle
            | ImapCommand::GetQuota { .. }
            | ImapCommand::SetQuota { .. }
            | ImapCommand::Notify(None)
            | ImapCommand::Check
            | ImapCommand::Close
            | ImapCommand::Unselect
            | ImapCommand::Expunge { .. }
            | ImapCommand::Search(_)
            | ImapCommand::Sort(_)
            | ImapCommand::Thread(_)
            | ImapCommand::Fetch(_)
            | ImapCommand::Store(_) => {}
        }
        Ok(())
    }

    fn translate_filter(&self, filter: &mut NotifyMailboxFilter) {
        if let NotifyMailboxFilter::Subtree(names) = &*filter
            && names.iter().any(|name| self.is_personal_root(name))
        {
            *filter = NotifyMailboxFilter::Personal;
        }
        if let NotifyMailboxFilter::Subtree(names) | NotifyMailboxFilter::Mailboxes(names) = filter
        {
            // RFC 5465 §3.1: names that do not exist are ignored.
            names.retain_mut(|name| self.translate_name(name).is_ok());
        }
    }
}
