//! Second factor for browser logins: a TOTP code or a recovery code.
//!
//! Each code can be used only once across the cluster. The directory deletes a recovery code when
//! it is used; used TOTP codes are recorded in the table [`SECOND_FACTOR_CODES`] until they expire.
//! Its keys are:
//!
//! - `c`, account, step: the code for this time step has been used
//! - `f`, account: number of recent incorrect codes

use std::time::Duration;

use mailrook_shared_state::policies;
use mailrook_shared_state::{Codec, Table, table_ids::SECOND_FACTOR_CODES};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError,
    meta::{
        PolicyKind, PolicySelection, PolicySubject, SecondFactor, TotpKey, meta_command, meta_query,
    },
};
use mailrook_types::{AccountId, Address, Timestamp};

use crate::{AccountChangeError, CredentialRefusal, totp};

/// Number of incorrect codes per account after which further codes are rejected for
/// [`WRONG_CODES_KEPT`]. Three of a million codes are valid at a time, so a day of guessing
/// succeeds with a probability of 1 in 1,400. Recovery codes are still accepted.
const WRONG_CODES_MAX: i64 = 10;
const WRONG_CODES_KEPT: Duration = Duration::from_secs(3600);
/// Retention time of a used TOTP code; longer than the code is valid.
const USED_CODE_KEPT: Duration = Duration::from_secs(600);
/// Number of recovery codes per account: enough for several lost phones, and few enough to write
/// down.
const RECOVERY_CODES: usize = 8;
/// Length of a recovery code without its hyphen: 50 bits, infeasible to guess at one attempt per
/// second.
const RECOVERY_CODE_CHARS: usize = 10;
/// Characters of a recovery code: letters and digits, excluding easily confused ones.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

const WRONG_CODES: Table<i64> =
    Table::new(SECOND_FACTOR_CODES, Codec::COUNTER).discarding_undecodable();
const USED_CODES: Table<Vec<u8>> = Table::new(SECOND_FACTOR_CODES, Codec::BYTES);

/// New TOTP key. It takes effect once the user confirms it with a valid code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTotpKey {
    /// Key in text form, for manual entry.
    pub text: String,
    /// Key URI for a QR code.
    pub uri: String,
}

/// Result of checking a TOTP code or recovery code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodeVerdict {
    /// The code is correct and has now been consumed.
    Valid,
    /// The code is incorrect or has already been used.
    Invalid,
    /// The code was not checked because of too many recent failures.
    Wait(Duration),
}

/// Returns an account's second factor; `None` if the second factor is not enabled.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn second_factor(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<Option<Box<SecondFactor>>, StoreError> {
    directory.read(meta_query::second_factor(account)).await
}

/// True if the account has a second factor.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn has_second_factor(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<bool, StoreError> {
    Ok(second_factor(directory, account).await?.is_some())
}

/// Disables an account's second factor, for example after the user has lost both phone and recovery
/// codes.
///
/// # Errors
/// Fails if the account does not exist or the directory is unavailable.
pub async fn turn_off_second_factor(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<(), AccountChangeError> {
    set(directory, address, None).await
}

/// Enables a second factor on behalf of a user, replacing any existing one. Returns its key and
/// recovery codes.
///
/// # Errors
/// Fails if the account does not exist or the directory is unavailable.
pub async fn issue_second_factor(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<(NewTotpKey, Vec<String>), AccountChangeError> {
    let new = new_key(address)?;
    let key = totp::parse_key(&new.text).expect("the text of a new key is valid");
    Ok((new, turn_on(directory, address, key).await?))
}

/// Generates a TOTP key.
pub(crate) fn new_key(user: &Address) -> Result<NewTotpKey, StoreError> {
    let key = totp::random_key().map_err(no_randomness)?;
    Ok(NewTotpKey {
        text: totp::key_text(&key),
        uri: totp::key_uri(&key, &user.to_string(), user.domain.as_str()),
    })
}

/// Verifies and consumes a code (RFC 6238 §5.2) to confirm that the authenticator app has the key,
/// and returns the key.
pub(crate) async fn confirm_key(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    account: AccountId,
    key: &str,
    code: &str,
) -> Result<TotpKey, AccountChangeError> {
    let refused = |text: &str| AccountChangeError::Refused(text.to_owned());
    let key = totp::parse_key(key).ok_or_else(|| refused("invalid TOTP key"))?;
    let step = totp::matching_step(&key, &without_blanks(code), Timestamp::now())
        .ok_or(CredentialRefusal::WrongSetupCode)?;
    if second_factor(directory, account).await?.is_some() {
        // Someone using an unattended browser must not be able to replace the key.
        return Err(refused("the second factor is already on: turn it off first"));
    }
    // The time step may already have been used with a key that has since been disabled.
    use_step(tables, account, step).await?;
    Ok(key)
}

/// True if the account has any administrative role.
pub(crate) async fn is_administrator(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<bool, StoreError> {
    let role = PolicySelection::Owned(PolicyKind::ADMIN_ROLE, PolicySubject::Account(account));
    Ok(!policies::records(directory, role).await?.is_empty())
}

/// Enables the second factor and returns the recovery codes.
pub(crate) async fn turn_on(
    directory: &dyn AccountDirectory,
    address: &Address,
    key: TotpKey,
) -> Result<Vec<String>, AccountChangeError> {
    let codes = new_recovery_codes().map_err(no_randomness)?;
    let factor = SecondFactor {
        totp_key: key,
        recovery_codes: codes.iter().map(|code| recovery_code_hash(code)).collect(),
        created: Timestamp::default(),
    };
    set(directory, address, Some(factor)).await?;
    Ok(codes)
}

/// Verifies a TOTP code or recovery code, and marks it as used.
pub(crate) async fn check_code(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    account: AccountId,
    factor: &SecondFactor,
    code: &str,
) -> Result<CodeVerdict, StoreError> {
    let code = without_blanks(code);
    match totp::is_code(&code) {
        true => check_totp(tables, account, &factor.totp_key, &code).await,
        false => use_recovery_code(directory, account, factor, &code).await,
    }
}

async fn check_totp(
    tables: &dyn SharedTables,
    account: AccountId,
    key: &TotpKey,
    code: &str,
) -> Result<CodeVerdict, StoreError> {
    let wrong_codes = [b"f".as_slice(), &account.0.to_be_bytes()].concat();
    let wait = Ok(CodeVerdict::Wait(WRONG_CODES_KEPT));
    let count = WRONG_CODES.get(tables, &wrong_codes).await?;
    if count.is_some_and(|count| count >= WRONG_CODES_MAX) {
        return wait;
    }
    // Count the attempt before checking the code, so that concurrent attempts cannot bypass the
    // limit.
    let expires = Some(Timestamp::now().saturating_add(WRONG_CODES_KEPT));
    let add = WRONG_CODES.add(&wrong_codes, 1, expires);
    if add.apply(tables).await?? > WRONG_CODES_MAX {
        return wait;
    }
    let Some(step) = totp::matching_step(key, code, Timestamp::now()) else {
        return Ok(CodeVerdict::Invalid);
    };
    if !use_step(tables, account, step).await? {
        return Ok(CodeVerdict::Invalid);
    }
    WRONG_CODES.delete(&wrong_codes).apply(tables).await?;
    Ok(CodeVerdict::Valid)
}

/// Marks the code of a time step as used. False if it was used before.
async fn use_step(
    tables: &dyn SharedTables,
    account: AccountId,
    step: u64,
) -> Result<bool, StoreError> {
    let key = [b"c".as_slice(), &account.0.to_be_bytes(), &step.to_be_bytes()].concat();
    let expires = Some(Timestamp::now().saturating_add(USED_CODE_KEPT));
    let take = USED_CODES.compare_and_put(&key, None, &vec![1], expires);
    Ok(take.apply(tables).await?.is_written())
}

async fn use_recovery_code(
    directory: &dyn AccountDirectory,
    account: AccountId,
    factor: &SecondFactor,
    code: &str,
) -> Result<CodeVerdict, StoreError> {
    let code_hash = recovery_code_hash(code);
    // Check first, so that an incorrect code does not cost a replicated write.
    if !factor.recovery_codes.contains(&code_hash) {
        return Ok(CodeVerdict::Invalid);
    }
    let consume = meta_command::use_recovery_code(account, code_hash);
    Ok(match directory.write(consume).await? {
        Ok(()) => CodeVerdict::Valid,
        Err(_) => CodeVerdict::Invalid,
    })
}

async fn set(
    directory: &dyn AccountDirectory,
    address: &Address,
    factor: Option<SecondFactor>,
) -> Result<(), AccountChangeError> {
    let set = meta_command::set_second_factor(address.clone(), factor);
    directory.write(set).await??;
    Ok(())
}

fn new_recovery_codes() -> Result<Vec<String>, getrandom::Error> {
    let mut codes = Vec::with_capacity(RECOVERY_CODES);
    for _ in 0..RECOVERY_CODES {
        let mut bytes = [0; RECOVERY_CODE_CHARS];
        getrandom::fill(&mut bytes)?;
        let letters = bytes.map(|byte| char::from(ALPHABET[usize::from(byte & 31)]));
        let (first, second) = letters.split_at(RECOVERY_CODE_CHARS / 2);
        codes.push([first, &['-'], second].concat().into_iter().collect());
    }
    Ok(codes)
}

/// Normalizes and hashes a recovery code as typed by the user.
fn recovery_code_hash(code: &str) -> [u8; 32] {
    let letters = code.chars().filter(|c| !matches!(c, ' ' | '-'));
    let letters: String = letters.map(|c| c.to_ascii_lowercase()).collect();
    blake3::hash(letters.as_bytes()).into()
}

/// Removes spaces: apps display a code in two groups, and users type it that way.
fn without_blanks(code: &str) -> String {
    code.chars().filter(|c| !c.is_whitespace()).collect()
}

fn no_randomness(error: getrandom::Error) -> StoreError {
    StoreError::Internal(format!("cannot generate random bytes: {error}"))
}
