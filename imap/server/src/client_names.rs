//! Boundary between the client's mailbox names and internal ones, for a user with configured
//! namespaces (RFC 2342).
//!
//! Names in commands are translated here, and those in responses by the session's writer. Only LIST
//! and LSUB, which match patterns against the client's hierarchy, work on client names.

use mailrook_directory::restored::current_account;
use mailrook_imap_proto::{
    command::{ImapCommand, NotifyMailboxFilter},
    response::ImapResponseCode,
    writer::MailboxNaming,
};
use mailrook_namespaces::NamespaceView;
use mailrook_store_api::StoreError;
use mailrook_types::AccountId;

use crate::{
    command_result::{CommandError, TaggedResponse},
    session::ImapSession,
};

/// Namespaces of a session, with the layout as of its login.
#[derive(Debug)]
pub(crate) struct ClientNames {
    view: NamespaceView,
    user: AccountId,
    public_owner: Option<AccountId>,
}

impl MailboxNaming for ClientNames {
    fn separator(&self) -> char {
        self.view.layout.separator
    }

    fn client_name(&self, name: &str) -> String {
        self.view.to_client(name)
    }
}

impl ImapSession {
    /// Reads the namespaces of the account that is logging in.
    pub(crate) async fn load_namespaces(&mut self, account: AccountId) -> Result<(), StoreError> {
        let context = &self.context;
        let view = context.namespaces.view_with_owner(&*context.directory, account).await?;
        self.client_names = view.map(|(view, public_owner)| {
            Box::new(ClientNames { view, user: account, public_owner })
        });
        Ok(())
    }

    /// Reads the addresses of the user and of the public folders' owner again, as either may have been
    /// renamed or removed.
    pub(crate) async fn refresh_namespaces(&mut self) -> Result<(), StoreError> {
        let directory = &*self.context.directory;
        let Some(names) = self.client_names.as_deref_mut() else {
            return Ok(());
        };
        if let Some(user) = directory.account_by_id(names.user).await? {
            names.view.user = user.address;
        }
        if let Some(owner) = names.public_owner {
            let owner = current_account(directory, owner).await?;
            names.view.public_owner = owner.map(|owner| owner.address);
        }
        Ok(())
    }

    /// Configured namespaces; `None` if the client uses internal names, or has not logged in.
    pub(crate) fn namespaces(&self) -> Option<&NamespaceView> {
        let names = self.account.as_ref().and(self.client_names.as_deref());
        names.map(|names| &names.view)
    }

    /// True if a client name is the level above all personal mailboxes, as INBOX is with the prefix
    /// `INBOX.`.
    pub(crate) fn is_personal_root(&self, name: &str) -> bool {
        let layout = self.namespaces().map(|view| &view.layout);
        let root = layout.and_then(|layout| layout.personal.strip_suffix(layout.separator));
        root.is_some_and(|root| root.eq_ignore_ascii_case(name))
    }

    /// Replaces a client name with the internal one.
    pub(crate) async fn translate_name(&mut self, name: &mut String) -> Result<(), CommandError> {
        let may_be_shared = self.namespaces().is_some_and(|view| {
            let is_personal =
                name.starts_with(&view.layout.personal) || name.eq_ignore_ascii_case("INBOX");
            !is_personal || view.layout.has_shared_prefix(name)
        });
        if may_be_shared {
            Box::pin(self.refresh_namespaces()).await?;
        }
        Ok(self.replace_name(name)?)
    }

    fn replace_name(&self, name: &mut String) -> Result<(), TaggedResponse> {
        let Some(view) = self.namespaces().filter(|_| !name.is_empty()) else {
            return Ok(());
        };
        *name = view.to_internal(name).ok_or_else(|| {
            let example = view.to_client("Sent");
            TaggedResponse::no(format!("no such mailbox; personal names look like {example}"))
                .with_code(ImapResponseCode::NonExistent)
        })?;
        Ok(())
    }

    /// Replaces the client names in a command with internal ones.
    pub(crate) async fn translate_command(
        &mut self,
        command: &mut ImapCommand,
    ) -> Result<(), CommandError> {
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
            | ImapCommand::MyRights { mailbox } => self.translate_name(mailbox).await?,
            ImapCommand::Select(select) => {
                // RFC 9051 §6.3.2: a failed SELECT closes the selected mailbox, so it must run.
                match self.translate_name(&mut select.mailbox).await {
                    Ok(()) => {}
                    Err(error @ CommandError::Store(_)) => {
                        self.set_selected(None);
                        return Err(error);
                    }
                    Err(_) => select.mailbox.clear(),
                }
            }
            ImapCommand::Rename { from, to } => {
                self.translate_name(from).await?;
                self.translate_name(to).await?;
            }
            ImapCommand::GetMetadata(get) => self.translate_name(&mut get.mailbox).await?,
            ImapCommand::SetMetadata(set) => self.translate_name(&mut set.mailbox).await?,
            ImapCommand::Copy(transfer) | ImapCommand::Move(transfer) => {
                self.translate_name(&mut transfer.mailbox).await?;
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
            names.retain_mut(|name| self.replace_name(name).is_ok());
        }
    }
}
