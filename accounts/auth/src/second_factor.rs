//! The second factor of a login in a browser: a code of the user's phone, or a recovery code.
//!
//! Both are used once in the whole cluster. The directory forgets a recovery code with its use; codes of the phone are
//! noted in the table [`SECOND_FACTOR_CODES`] for as long as they hold:
//!
//! - `c`, account, step: the code of this step was used
//! - `f`, account: number of wrong codes lately

use std::time::Duration;

use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError,
    meta::{
        LEVEL_APP_PASSWORDS, MetaAnswer, MetaCommand, MetaQuery, MetaReply, SecondFactor, TotpKey,
    },
    shard::{SharedTableOp, SharedTableReply},
    table_ids::SECOND_FACTOR_CODES,
    unexpected_reply,
};
use mailrook_types::{AccountId, Address, Timestamp};

use crate::{AccountChangeError, directory_reads::feature_level, totp};

/// Wrong codes of an account, after which further ones are refused for [`WRONG_CODES_KEPT`]. A code is one of a million,
/// and three hold at a time: a day of guessing finds one in 1,400 times. Recovery codes are taken all the same.
const WRONG_CODES_MAX: i64 = 10;
const WRONG_CODES_KEPT: Duration = Duration::from_secs(3600);
/// Longer than a code holds.
const USED_CODE_KEPT: Duration = Duration::from_secs(600);
/// Recovery codes of an account: enough for some lost phones, and few enough to write down.
const RECOVERY_CODES: usize = 8;
/// Length of a recovery code without its hyphen: 50 bits, which nobody guesses at one attempt a second.
const RECOVERY_CODE_CHARS: usize = 10;
/// Letters and digits that do not look like others.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// Key for the user's phone, which counts once a code has shown that the phone has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTotpKey {
    /// Text that the user can type.
    pub text: String,
    /// Address for a QR code.
    pub uri: String,
}

/// Verdict on a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodeVerdict {
    /// It is right, and used up.
    Valid,
    /// It is wrong, or was used before.
    Invalid,
    /// Too many were wrong lately; it was not looked at.
    Wait(Duration),
}

/// Second factor of an account; `None` if it is off.
///
/// # Errors
/// The directory cannot be reached.
pub async fn second_factor(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<Option<Box<SecondFactor>>, StoreError> {
    match directory.query(MetaQuery::SecondFactor(account)).await? {
        MetaAnswer::SecondFactor(factor) => Ok(factor),
        other => Err(unexpected_reply(&other)),
    }
}

/// True if the account has a second factor. Unlike [`second_factor`], it can be asked at any feature level.
///
/// # Errors
/// The directory cannot be reached.
pub async fn has_second_factor(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<bool, StoreError> {
    Ok(feature_level(directory).await? >= LEVEL_APP_PASSWORDS
        && second_factor(directory, account).await?.is_some())
}

/// Turns the second factor of an account off, as for somebody who has lost the phone and the recovery codes.
///
/// # Errors
/// There is no such account, or the directory cannot be reached.
pub async fn turn_off_second_factor(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<(), AccountChangeError> {
    require_level(directory).await?;
    set(directory, address, None).await
}

/// Makes up a key for the user's phone.
pub(crate) fn new_key(user: &Address) -> Result<NewTotpKey, StoreError> {
    let key = totp::random_key().map_err(no_randomness)?;
    Ok(NewTotpKey {
        text: totp::key_text(&key),
        uri: totp::key_uri(&key, &user.to_string(), user.domain.as_str()),
    })
}

/// Checks that the user's phone has the key, by a code that is used up (RFC 6238 §5.2), and returns the key.
pub(crate) async fn confirm_key(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    account: AccountId,
    key: &str,
    code: &str,
) -> Result<TotpKey, AccountChangeError> {
    let refused = |text: &str| AccountChangeError::Refused(text.to_owned());
    let key = totp::parse_key(key).ok_or_else(|| refused("the key is not one that was offered"))?;
    let step = totp::matching_step(&key, &without_blanks(code), Timestamp::now())
        .ok_or_else(|| refused("the code is wrong: look whether the phone's clock is right"))?;
    require_level(directory).await?;
    if second_factor(directory, account).await?.is_some() {
        // Whoever finds a browser open must not replace the key.
        return Err(refused(
            "the second factor is on already: turn it off first",
        ));
    }
    // The step may be used already, by a key that was turned off since.
    use_step(tables, account, step).await?;
    Ok(key)
}

/// Turns the second factor on, and returns the recovery codes.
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

/// Checks a code, and uses it up.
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
    let update = async |key: &[u8], op| {
        let change = (SECOND_FACTOR_CODES, key.to_vec(), op);
        let mut replies = tables.update(vec![change]).await?;
        replies.pop().ok_or_else(|| unexpected_reply(&replies))
    };
    let wait = Ok(CodeVerdict::Wait(WRONG_CODES_KEPT));
    let stored = tables.get(SECOND_FACTOR_CODES, wrong_codes.clone()).await?;
    let count = stored.and_then(|count| Some(i64::from_le_bytes(count.try_into().ok()?)));
    if count.is_some_and(|count| count >= WRONG_CODES_MAX) {
        return wait;
    }
    // Counted before it is looked at, so that many at the same time are as many.
    let add = SharedTableOp::Add {
        delta: 1,
        expires: Some(Timestamp::now().saturating_add(WRONG_CODES_KEPT)),
    };
    match update(&wrong_codes, add).await? {
        SharedTableReply::Done(Some(count)) if count <= WRONG_CODES_MAX => {}
        SharedTableReply::Done(Some(_)) => return wait,
        other => return Err(unexpected_reply(&other)),
    }
    let Some(step) = totp::matching_step(key, code, Timestamp::now()) else {
        return Ok(CodeVerdict::Invalid);
    };
    if !use_step(tables, account, step).await? {
        return Ok(CodeVerdict::Invalid);
    }
    update(&wrong_codes, SharedTableOp::Delete).await?;
    Ok(CodeVerdict::Valid)
}

/// Marks the code of a time step as used. False if it was used before.
async fn use_step(
    tables: &dyn SharedTables,
    account: AccountId,
    step: u64,
) -> Result<bool, StoreError> {
    let key = [
        b"c".as_slice(),
        &account.0.to_be_bytes(),
        &step.to_be_bytes(),
    ]
    .concat();
    let take = SharedTableOp::CompareAndPut {
        expected: None,
        value: vec![1],
        expires: Some(Timestamp::now().saturating_add(USED_CODE_KEPT)),
    };
    let replies = tables
        .update(vec![(SECOND_FACTOR_CODES, key, take)])
        .await?;
    Ok(matches!(replies.as_slice(), [SharedTableReply::Done(_)]))
}

async fn use_recovery_code(
    directory: &dyn AccountDirectory,
    account: AccountId,
    factor: &SecondFactor,
    code: &str,
) -> Result<CodeVerdict, StoreError> {
    let code_hash = recovery_code_hash(code);
    // A wrong one is no command for all nodes.
    if !factor.recovery_codes.contains(&code_hash) {
        return Ok(CodeVerdict::Invalid);
    }
    let command = MetaCommand::UseRecoveryCode { account, code_hash };
    match directory.command(command).await? {
        MetaReply::Done => Ok(CodeVerdict::Valid),
        MetaReply::Refused(_) => Ok(CodeVerdict::Invalid),
        other => Err(unexpected_reply(&other)),
    }
}

async fn set(
    directory: &dyn AccountDirectory,
    address: &Address,
    factor: Option<SecondFactor>,
) -> Result<(), AccountChangeError> {
    let command = MetaCommand::SetSecondFactor {
        address: address.clone(),
        factor,
    };
    match directory.command(command).await? {
        MetaReply::Account(_) => Ok(()),
        MetaReply::Refused(refusal) => Err(refusal.into()),
        other => Err(unexpected_reply(&other).into()),
    }
}

/// Checks that all nodes know app passwords and second factors.
pub(crate) async fn require_level(
    directory: &dyn AccountDirectory,
) -> Result<(), AccountChangeError> {
    let level = feature_level(directory).await?;
    if level >= LEVEL_APP_PASSWORDS {
        return Ok(());
    }
    Err(AccountChangeError::Refused(format!(
        "app passwords and second factors need feature level {LEVEL_APP_PASSWORDS}, and the cluster is at {level}: once every node \
         runs a version that knows it, say `mailrook cluster upgrade`"
    )))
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

/// Hash of a recovery code as people type it.
fn recovery_code_hash(code: &str) -> [u8; 32] {
    let letters = code.chars().filter(|c| !matches!(c, ' ' | '-'));
    let letters: String = letters.map(|c| c.to_ascii_lowercase()).collect();
    blake3::hash(letters.as_bytes()).into()
}

/// Apps show a code in two groups, and people type it so.
fn without_blanks(code: &str) -> String {
    code.chars().filter(|c| !c.is_whitespace()).collect()
}

fn no_randomness(error: getrandom::Error) -> StoreError {
    StoreError::Internal(format!("no random bytes from the system: {error}"))
}
