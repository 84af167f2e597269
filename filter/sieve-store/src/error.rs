//! Errors, with their codes in ManageSieve and JMAP.

use mailrook_directory::sweep::SweepError;
use mailrook_sieve::CompileErrors;
use mailrook_store_api::{
    StoreError,
    shard::{ScriptId, SieveRefusal, limits::SCRIPTS_BYTES_MAX},
};
use mailrook_types::Address;
use thiserror::Error;

/// Failure of a [`SieveStore`](crate::SieveStore) call. Nothing has changed, except perhaps after
/// [`SieveError::Store`]. All texts but that variant's are meant for the user.
///
/// Each variant names its ManageSieve response code (RFC 5804 §1.3) and its JMAP error (RFC 9661
/// §2.4, RFC 8620 §5.3).
#[derive(Clone, Debug, Error)]
pub enum SieveError {
    /// `NONEXISTENT`; `notFound`.
    #[error("no such script")]
    NoSuchScript,
    /// `ACTIVE`; `sieveIsActive`.
    #[error("the script is active; deactivate it first")]
    ScriptIsActive,
    /// `ALREADYEXISTS`; `alreadyExists` with this `existingId`.
    #[error("a script with that name already exists")]
    AlreadyExists(ScriptId),
    /// `QUOTA/MAXSIZE`; `tooLarge`. Holds the limit in bytes.
    #[error("the script is larger than {0} bytes")]
    TooLarge(u64),
    /// `QUOTA/MAXSCRIPTS`; `overQuota`.
    #[error("the account has the maximum number of scripts; delete one first")]
    TooManyScripts,
    /// `QUOTA`; `overQuota`.
    #[error("the account's scripts would exceed {SCRIPTS_BYTES_MAX} bytes in total")]
    NoSpace,
    /// No code; `invalidProperties` for `name`.
    #[error("invalid script name: {0}")]
    InvalidName(&'static str),
    /// No code; `invalidSieve`. Displays one error per line.
    #[error("{0}")]
    InvalidScript(CompileErrors),
    /// A script redirects to a refused target. Reported like [`SieveError::InvalidScript`].
    #[error("{0}")]
    RefusedRedirect(CompileErrors, SettingProblem),
    /// Invalid or forbidden vacation or forwarding settings: `invalidProperties`.
    #[error("{reason}")]
    InvalidSetting {
        /// JMAP name of the property: `subject`, `textBody`, `htmlBody`, `fromDate`, `toDate` or
        /// `targets`.
        property: &'static str,
        /// Explanation for the user.
        reason: SettingProblem,
    },
    /// `stateMismatch`.
    #[error("the scripts or settings were changed by someone else")]
    StateMismatch,
    /// The account was removed: `accountNotFound`.
    #[error("the account does not exist")]
    NoSuchAccount,
    /// Any other permanent refusal: no code; `forbidden`.
    #[error("{0}")]
    Refused(String),
    /// `TRYLATER`; `serverUnavailable` or `serverFail`.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Reason why a forwarding target or a vacation setting is refused. The texts are meant for the user.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SettingProblem {
    /// The site allows no redirects.
    #[error("this site does not allow forwarding")]
    ForwardingDisabled,
    /// The site allows only local targets.
    #[error("this site does not allow forwarding to remote addresses such as {0}")]
    RemoteTarget(Address),
    /// The target is in a local domain, but does not exist.
    #[error("the address {0} does not exist")]
    UnknownTarget(Address),
    /// The target leads only to the account itself.
    #[error("{0} is this account's own address")]
    OwnAddress(Address),
    /// The target's domain has a single label.
    #[error("the domain of {0} is incomplete: it needs an ending such as .com")]
    IncompleteDomain(Address),
    /// A value is too long or has too many items, with the explanation.
    #[error("{0}")]
    Limit(String),
    /// The dates are invalid, with the explanation.
    #[error("{0}")]
    Dates(&'static str),
}

impl SieveError {
    /// ManageSieve response code (RFC 5804 §1.3), if there is one.
    pub fn response_code(&self) -> Option<&'static str> {
        match self {
            SieveError::NoSuchScript => Some("NONEXISTENT"),
            SieveError::ScriptIsActive => Some("ACTIVE"),
            SieveError::AlreadyExists(_) => Some("ALREADYEXISTS"),
            SieveError::TooLarge(_) => Some("QUOTA/MAXSIZE"),
            SieveError::TooManyScripts => Some("QUOTA/MAXSCRIPTS"),
            SieveError::NoSpace => Some("QUOTA"),
            SieveError::Store(_) => Some("TRYLATER"),
            SieveError::InvalidName(_)
            | SieveError::InvalidScript(_)
            | SieveError::RefusedRedirect(..)
            | SieveError::InvalidSetting { .. }
            | SieveError::StateMismatch
            | SieveError::NoSuchAccount
            | SieveError::Refused(_) => None,
        }
    }
}

impl From<SieveRefusal> for SieveError {
    fn from(refusal: SieveRefusal) -> SieveError {
        match refusal {
            SieveRefusal::StateMismatch => SieveError::StateMismatch,
            SieveRefusal::NoSuchScript => SieveError::NoSuchScript,
            SieveRefusal::ScriptIsActive => SieveError::ScriptIsActive,
            SieveRefusal::NameTaken(id) => SieveError::AlreadyExists(id),
            SieveRefusal::TooManyScripts => SieveError::TooManyScripts,
            SieveRefusal::NoSpace => SieveError::NoSpace,
        }
    }
}

impl From<SieveError> for SweepError {
    fn from(error: SieveError) -> SweepError {
        match error {
            SieveError::Store(error) => error.into(),
            SieveError::InvalidScript(errors) | SieveError::RefusedRedirect(errors, _) => {
                SweepError::Refused(format!("the script is invalid:\n{errors}"))
            }
            other => SweepError::Refused(other.to_string()),
        }
    }
}
