//! Sieve scripts, vacation and forwarding of an account: operations, replies and answers. The shard
//! stores scripts as opaque bytes.
//!
//! Scripts, vacation and forwarding each have a state number: the MODSEQ of its last change, or
//! zero. MODSEQs never repeat, not even after a recovery, so a state number identifies the content.

use mailrook_types::{AccountId, Address, LocalPart, Timestamp, UploadId};
use serde::{Deserialize, Serialize};

/// ID of a script within its account. It survives renames and edits, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScriptId(pub u64);

/// Reference to a script, by ID or by the name that it has when the operation is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptRef {
    /// By ID.
    Id(ScriptId),
    /// By name, which is case-sensitive.
    Name(String),
}

/// Script without its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptInfo {
    /// ID.
    pub id: ScriptId,
    /// Name, unique in the account.
    pub name: String,
    /// Size of the text in bytes.
    pub size: u32,
    /// BLAKE3 hash of the text.
    pub digest: [u8; 32],
}

/// Vacation response (RFC 8621 §8).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vacation {
    /// True if replies are sent between `from` and `until`.
    pub is_enabled: bool,
    /// Start, inclusive (`fromDate`); `None` for immediately.
    pub from: Option<Timestamp>,
    /// End, exclusive (`toDate`); `None` for indefinitely.
    pub until: Option<Timestamp>,
    /// Subject of the reply; `None` derives it from the incoming message.
    pub subject: Option<String>,
    /// Body in plain text.
    pub text_body: Option<String>,
    /// Body in HTML.
    pub html_body: Option<String>,
}

/// Forwarding of all incoming mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedForwarding", into = "EncodedForwarding")]
pub struct Forwarding {
    /// Recipients, as they were entered. Forwarding is off if there are none.
    pub targets: Vec<Address>,
    /// True to deliver to the account as well.
    pub keep_copy: bool,
    /// Accounts that the local targets stand for. Empty below
    /// [`Feature::Custody`](mailrook_types::Feature::Custody).
    pub bindings: Vec<TargetBinding>,
}

impl Forwarding {
    /// Returns the binding of one of the targets; `None` if it is known only by its address.
    pub fn binding(&self, target: &Address) -> Option<&TargetBinding> {
        self.bindings.iter().find(|bound| bound.target == *target)
    }
}

/// Account that a forwarding target stands for, whatever becomes of the address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetBinding {
    /// One of [`Forwarding::targets`].
    pub target: Address,
    /// Account that had this address when the target was stored.
    pub account: AccountId,
    /// The `mailbox` of a target `user+mailbox@domain`.
    pub subaddress: Option<String>,
}

impl TargetBinding {
    /// Returns the target's address, given the account's.
    pub fn address_of(&self, mut account: Address) -> Address {
        if let Some(detail) = &self.subaddress
            && let Some(delimiter) = self.target.local.delimiter_before(detail).or(Some('+'))
            && let Ok(local) =
                LocalPart::parse_lenient(&format!("{}{delimiter}{detail}", account.local))
        {
            account.local = local;
        }
        account
    }
}

/// Encoding of [`Forwarding`]. Without bindings it is that of feature level 13, which ends in the
/// Boolean `keep_copy`.
#[derive(Serialize, Deserialize)]
struct EncodedForwarding(Vec<Address>, EncodedOptions);

#[derive(Serialize, Deserialize)]
enum EncodedOptions {
    NoCopy,
    KeepCopy,
    Bound(bool, Vec<TargetBinding>),
}

impl From<Forwarding> for EncodedForwarding {
    fn from(forwarding: Forwarding) -> EncodedForwarding {
        let options = match (forwarding.bindings.is_empty(), forwarding.keep_copy) {
            (true, false) => EncodedOptions::NoCopy,
            (true, true) => EncodedOptions::KeepCopy,
            (false, keep_copy) => EncodedOptions::Bound(keep_copy, forwarding.bindings),
        };
        EncodedForwarding(forwarding.targets, options)
    }
}

impl From<EncodedForwarding> for Forwarding {
    fn from(EncodedForwarding(targets, options): EncodedForwarding) -> Forwarding {
        let (keep_copy, bindings) = match options {
            EncodedOptions::NoCopy => (false, Vec::new()),
            EncodedOptions::KeepCopy => (true, Vec::new()),
            EncodedOptions::Bound(keep_copy, bindings) => (keep_copy, bindings),
        };
        Forwarding { targets, keep_copy, bindings }
    }
}

/// Script list, vacation and forwarding of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountSieve {
    /// State number of `scripts`, their texts and `active`.
    pub scripts_state: u64,
    /// Scripts, ascending by name.
    pub scripts: Vec<ScriptInfo>,
    /// Script that runs at delivery.
    pub active: Option<ScriptId>,
    /// State number of `vacation`.
    pub vacation_state: u64,
    /// Vacation response.
    pub vacation: Vacation,
    /// State number of `forwarding`.
    pub forwarding_state: u64,
    /// Forwarding.
    pub forwarding: Forwarding,
}

impl AccountSieve {
    /// State number against which a delivery's scripts must have been run. Zero if nothing runs at
    /// delivery: no script is active, and vacation and forwarding are off.
    pub fn delivery_state(&self) -> u64 {
        let is_in_use = self.active.is_some()
            || self.vacation.is_enabled
            || !self.forwarding.targets.is_empty();
        let settings_state = self.vacation_state.max(self.forwarding_state);
        match is_in_use {
            true => self.scripts_state.max(settings_state),
            false => 0,
        }
    }

    /// Looks up a script.
    pub fn script(&self, script: &ScriptRef) -> Option<&ScriptInfo> {
        self.scripts.iter().find(|info| match script {
            ScriptRef::Id(id) => info.id == *id,
            ScriptRef::Name(name) => info.name == *name,
        })
    }

    /// Script that runs at delivery.
    pub fn active_script(&self) -> Option<&ScriptInfo> {
        self.script(&ScriptRef::Id(self.active?))
    }

    /// Total size of all scripts.
    pub fn script_bytes(&self) -> u64 {
        self.scripts.iter().map(|info| u64::from(info.size)).sum()
    }
}

/// Consistent view of an account's Sieve data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SieveSnapshot {
    /// Script list, vacation and forwarding.
    pub sieve: AccountSieve,
    /// Texts of the selected scripts.
    pub texts: Vec<(ScriptId, Vec<u8>)>,
}

impl SieveSnapshot {
    /// Text of a script; `None` if it does not exist or was not selected.
    pub fn text(&self, script: ScriptId) -> Option<&[u8]> {
        let found = self.texts.iter().find(|(id, _)| *id == script);
        found.map(|(_, text)| text.as_slice())
    }
}

/// Scripts whose texts a query returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptSelection {
    /// No script.
    None,
    /// One script, if it exists.
    One(ScriptRef),
    /// All scripts.
    All,
    /// All scripts if one is active, as it may include the others; otherwise none.
    ForDelivery,
}

/// Conditional change of an account's Sieve data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SieveOperation {
    /// Required state number of the changed part: scripts, vacation or forwarding.
    pub if_in_state: Option<u64>,
    /// The change.
    pub change: SieveChange,
}

/// Change of an account's Sieve data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SieveChange {
    /// Creates a script, or replaces the text of the one with this name (RFC 5804 §2.6).
    Put {
        /// Name of the script.
        name: String,
        /// Text of the script.
        text: ScriptText,
        /// False to refuse if the script exists.
        may_replace: bool,
        /// Configured maximum number of scripts.
        scripts_max: u32,
    },
    /// Changes the name or the text of a script, or both.
    Update {
        /// Script to change.
        script: ScriptRef,
        /// New name.
        name: Option<String>,
        /// New text.
        text: Option<ScriptText>,
    },
    /// Makes a script the only active one, or deactivates all (RFC 5804 §2.8).
    Activate(Option<ScriptRef>),
    /// Deletes an inactive script (RFC 5804 §2.10).
    Delete(ScriptRef),
    /// Replaces the vacation response.
    SetVacation(Vacation),
    /// Replaces the forwarding.
    SetForwarding(Forwarding),
}

impl SieveChange {
    /// Script text that the change stores.
    pub fn text(&self) -> Option<&ScriptText> {
        match self {
            SieveChange::Put { text, .. } => Some(text),
            SieveChange::Update { text, .. } => text.as_ref(),
            _ => None,
        }
    }

    /// Like [`SieveChange::text`], for replacing it.
    pub fn text_mut(&mut self) -> Option<&mut ScriptText> {
        match self {
            SieveChange::Put { text, .. } => Some(text),
            SieveChange::Update { text, .. } => text.as_mut(),
            _ => None,
        }
    }

    /// True for changes that delete or disable something, which a full disk must not prevent.
    pub(crate) fn frees_space(&self) -> bool {
        match self {
            SieveChange::Put { .. } | SieveChange::Update { .. } => false,
            SieveChange::Activate(script) => script.is_none(),
            SieveChange::Delete(_) => true,
            SieveChange::SetVacation(vacation) => !vacation.is_enabled,
            SieveChange::SetForwarding(forwarding) => forwarding.targets.is_empty(),
        }
    }
}

/// Location of a script's text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptText {
    /// Sent with the command. The store client uploads a text that is too large to send inline.
    Inline(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Uploaded before, in uncompressed chunks.
    Uploaded {
        /// ID of the upload.
        upload: UploadId,
        /// BLAKE3 hash of each chunk.
        digests: Vec<[u8; 32]>,
    },
}

/// Result of a [`SieveOperation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SieveChanged {
    /// State number of the changed part before the operation.
    pub old_state: u64,
    /// State number after it; equal to `old_state` if the operation had no effect.
    pub new_state: u64,
    /// Script that was stored, renamed, activated, deactivated or deleted.
    pub script: Option<ScriptId>,
}

/// Reason for refusing a [`SieveOperation`], which has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SieveRefusal {
    /// The state number differs from [`SieveOperation::if_in_state`].
    StateMismatch,
    /// The script does not exist.
    NoSuchScript,
    /// The active script cannot be deleted.
    ScriptIsActive,
    /// This existing script already has the requested name.
    NameTaken(ScriptId),
    /// The account would have too many scripts.
    TooManyScripts,
    /// The scripts would exceed [`SCRIPTS_BYTES_MAX`](crate::limits::SCRIPTS_BYTES_MAX) in total.
    NoSpace,
}
