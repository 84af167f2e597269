//! Implementation of the IMAP commands, one file each.

mod acl;
pub(crate) mod append;
pub(crate) mod authenticate;
pub(crate) mod capability;
mod catenate;
mod close;
mod compress;
pub(crate) mod copy;
mod enable;
mod expunge;
pub(crate) mod fetch;
mod id;
pub(crate) mod idle;
mod list;
mod mailbox;
mod metadata;
mod namespace;
mod noop;
mod notify;
mod quota;
pub(crate) mod replace;
pub(crate) mod search;
mod select;
pub(crate) mod sort;
mod special_use;
mod starttls;
pub(crate) mod status;
mod store;
pub(crate) mod thread;
mod unauthenticate;

use mailrook_imap_proto::{
    command::{ImapCommand, Tag},
    response::{ImapResponseCode, ResponseStatus},
};

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
};

/// Executes one command: writes its untagged responses and returns the tagged response.
pub(crate) async fn run(
    session: &mut ImapSession,
    tag: &Tag,
    mut command: ImapCommand,
) -> CommandResult {
    if session.enabled.uid_only && command.uses_sequence_numbers() {
        return Err(uid_required().into());
    }
    session.translate_command(&mut command).await?;
    match command {
        ImapCommand::CompressDeflate if session.profile.hides("COMPRESS=DEFLATE") => {
            Err(hidden_extension().into())
        }
        ImapCommand::Notify(Some(_)) if session.profile.hides("NOTIFY") => {
            Err(hidden_extension().into())
        }
        ImapCommand::Capability => capability::run(session),
        ImapCommand::Noop | ImapCommand::Check => noop::run(session).await,
        ImapCommand::Logout => {
            session.await_recent_write().await;
            session.send_untagged(ResponseStatus::Bye, None, "logging out");
            Ok(TaggedResponse::ok("LOGOUT completed"))
        }
        ImapCommand::Unauthenticate => unauthenticate::run(session, tag).await,
        ImapCommand::StartTls => starttls::run(session, tag).await,
        ImapCommand::Authenticate { mechanism, initial_response } => {
            Box::pin(authenticate::authenticate(session, tag, &mechanism, initial_response)).await
        }
        ImapCommand::Login { user, password } => {
            Box::pin(authenticate::login(session, tag, &user, &password)).await
        }
        ImapCommand::Enable(names) => enable::run(session, &names),
        ImapCommand::Id(fields) => id::run(session, &fields.unwrap_or_default()),
        ImapCommand::CompressDeflate => compress::run(session, tag).await,
        ImapCommand::Select(select) => Box::pin(select::run(session, &select)).await,
        ImapCommand::Create { mailbox, special_uses } => {
            mailbox::create(session, &mailbox, &special_uses).await
        }
        ImapCommand::Delete { mailbox } => mailbox::delete(session, &mailbox).await,
        ImapCommand::Rename { from, to } => mailbox::rename(session, &from, &to).await,
        ImapCommand::Subscribe { mailbox } => mailbox::subscribe(session, &mailbox, true).await,
        ImapCommand::Unsubscribe { mailbox } => mailbox::subscribe(session, &mailbox, false).await,
        ImapCommand::List(list) => Box::pin(list::list(session, &list)).await,
        ImapCommand::Lsub { reference, pattern } => {
            Box::pin(list::lsub(session, &reference, &pattern)).await
        }
        ImapCommand::Namespace => namespace::run(session),
        ImapCommand::Status { mailbox, items } => status::run(session, &mailbox, &items).await,
        ImapCommand::Idle => idle::run(session).await,
        ImapCommand::GetQuota { root } => quota::get(session, &root).await,
        ImapCommand::GetQuotaRoot { mailbox } => quota::get_root(session, &mailbox).await,
        ImapCommand::SetQuota { .. } => quota::set(session),
        ImapCommand::SetAcl { mailbox, identifier, update, rights } => {
            Box::pin(acl::set(session, &mailbox, &identifier, update, rights)).await
        }
        ImapCommand::DeleteAcl { mailbox, identifier } => {
            Box::pin(acl::delete(session, &mailbox, &identifier)).await
        }
        ImapCommand::GetAcl { mailbox } => Box::pin(acl::get(session, &mailbox)).await,
        ImapCommand::ListRights { mailbox, identifier } => {
            Box::pin(acl::list_rights(session, &mailbox, &identifier)).await
        }
        ImapCommand::MyRights { mailbox } => Box::pin(acl::my_rights(session, &mailbox)).await,
        ImapCommand::GetMetadata(get) => metadata::get(session, &get).await,
        ImapCommand::SetMetadata(set) => metadata::set(session, set).await,
        ImapCommand::Notify(set) => Box::pin(notify::run(session, set.as_ref())).await,
        ImapCommand::Close => close::close(session).await,
        ImapCommand::Unselect => close::unselect(session).await,
        ImapCommand::Expunge { uids } => expunge::run(session, uids.as_ref()).await,
        ImapCommand::Search(search) => Box::pin(search::run(session, tag, &search)).await,
        ImapCommand::Sort(sort) => Box::pin(sort::run(session, tag, &sort)).await,
        ImapCommand::Thread(thread) => Box::pin(thread::run(session, tag, &thread)).await,
        ImapCommand::Fetch(fetch) => Box::pin(fetch::run(session, &fetch)).await,
        ImapCommand::Store(store) => Box::pin(store::run(session, &store)).await,
        ImapCommand::Copy(copy) => copy::run(session, tag, &copy, false).await,
        ImapCommand::Move(transfer) => copy::run(session, tag, &transfer, true).await,
    }
}

/// Response to a command that uses sequence numbers in UIDONLY mode (RFC 9586 §3).
fn uid_required() -> TaggedResponse {
    TaggedResponse::bad("sequence numbers cannot be used after ENABLE UIDONLY")
        .with_code(ImapResponseCode::UidRequired)
}

/// Response to a command that would turn on a hidden extension. Commands without a lasting effect
/// keep working, because the client may have read the capabilities before it sent its name.
fn hidden_extension() -> TaggedResponse {
    TaggedResponse::no("the administrator has disabled this extension")
        .with_code(ImapResponseCode::Cannot)
}
