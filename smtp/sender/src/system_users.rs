//! System users, such as `root`: they have no mailbox, and their mail goes to an administrator.

use mailrook_store_api::{AccountDirectory, StoreError, meta::RecipientResolution};
use mailrook_types::{AccountId, Address, LocalPart};

/// System users that send mail on Debian and other systems, and the role addresses that exist at
/// every host (RFC 2142).
const SYSTEM_USERS: [&str; 15] = [
    "root",
    "postmaster",
    "abuse",
    "mailer-daemon",
    "hostmaster",
    "webmaster",
    "security",
    "cron",
    "daemon",
    "www-data",
    "apache",
    "nginx",
    "mail",
    "monitoring",
    "nagios",
];

/// High bits of the pseudo account id of a local program. It is stored in queued envelopes.
const PROGRAM_ACCOUNT_PREFIX: u64 = 0xffff_ffff << 32;

/// Pseudo account id for mail from a program on this machine. The server assigns it, so no client can claim it.
pub fn program_account(hash: u64) -> AccountId {
    AccountId(hash | PROGRAM_ACCOUNT_PREFIX)
}

/// True for the id of a [`program_account`].
pub fn is_program_account(account: AccountId) -> bool {
    account.0 & PROGRAM_ACCOUNT_PREFIX == PROGRAM_ACCOUNT_PREFIX
}

/// True for a standard system user or role address.
pub fn is_system_user(local: &LocalPart) -> bool {
    let local = local.as_str();
    SYSTEM_USERS.iter().any(|name| name.eq_ignore_ascii_case(local))
}

/// Resolves the address that receives the mail of system users, which may be remote.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn resolve_system_mail_reader(
    directory: &dyn AccountDirectory,
    reader: &Address,
) -> Result<RecipientResolution, StoreError> {
    Ok(match directory.resolve(reader).await? {
        RecipientResolution::NotLocal => RecipientResolution::Local {
            accounts: Vec::new(),
            elsewhere: vec![reader.clone()],
            external: Vec::new(),
        },
        found => found,
    })
}
