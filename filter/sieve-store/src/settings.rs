//! Validation and storage of vacation and forwarding.

use mailrook_store_api::shard::SieveChange;
use mailrook_types::{AccountId, Address, Timestamp};

use crate::{Forwarding, SettingProblem, SieveChanged, SieveError, SieveStore, Vacation};

/// Maximum length of a vacation subject: one header line (RFC 5322 §2.1.1).
pub const VACATION_SUBJECT_BYTES_MAX: usize = 998;

/// Maximum size of a vacation reply's text body, and of its HTML body: several pages.
pub const VACATION_BODY_BYTES_MAX: usize = 32 << 10;

/// End of the year 9999, the last that a Sieve date can express.
const DATE_MAX: Timestamp = Timestamp::from_secs(253_402_300_799);

impl SieveStore {
    /// Replaces the vacation settings. `if_in_state` refers to `vacation_state`. To change only
    /// some fields, read them with [`SieveStore::list`] and pass that state.
    pub async fn set_vacation(
        &self,
        account: AccountId,
        vacation: Vacation,
        if_in_state: Option<u64>,
    ) -> Result<SieveChanged, SieveError> {
        check_vacation(&vacation)?;
        let change = SieveChange::SetVacation(vacation);
        self.change(account, change, if_in_state).await
    }

    /// Replaces the forwarding settings, dropping duplicate targets. Each target is bound to the
    /// account that has its address, whatever `forwarding.bindings` says. `if_in_state` refers to
    /// `forwarding_state`.
    ///
    /// # Errors
    /// [`SieveError::InvalidSetting`] if there are more targets than `redirects_max`, or one is
    /// forbidden, is an unknown local address, has an incomplete domain, or is the account itself.
    /// Targets that are already stored may stay.
    pub async fn set_forwarding(
        &self,
        account: AccountId,
        forwarding: Forwarding,
        if_in_state: Option<u64>,
    ) -> Result<SieveChanged, SieveError> {
        let stored = self.list(account).await?.forwarding;
        let stored = self.current_forwarding(&stored).await?.targets;
        let targets = self.check_forwarding(account, forwarding.targets, &stored);
        let unbound = Forwarding {
            targets: targets.await?,
            keep_copy: forwarding.keep_copy,
            bindings: Vec::new(),
        };
        let change = SieveChange::SetForwarding(self.with_bindings(unbound).await?);
        self.change(account, change, if_in_state).await
    }

    /// Validates vacation settings as [`SieveStore::set_vacation`] does, without storing them.
    pub fn check_vacation(&self, vacation: &Vacation) -> Result<(), SieveError> {
        check_vacation(vacation)
    }

    /// Checks the targets that are not in `stored` as [`SieveStore::set_forwarding`] does, and
    /// returns all targets, deduplicated.
    pub async fn check_forwarding(
        &self,
        account: AccountId,
        wanted: Vec<Address>,
        stored: &[Address],
    ) -> Result<Vec<Address>, SieveError> {
        let mut has_new = false;
        let mut targets: Vec<Address> = Vec::new();
        for target in wanted {
            let folded = target.to_lowercase();
            if targets.iter().any(|known| known.to_lowercase() == folded) {
                continue;
            }
            if !stored.iter().any(|known| known.to_lowercase() == folded) {
                has_new = true;
                if let Some(reason) = self.target_problem(account, &target).await? {
                    return Err(invalid("targets", reason));
                }
            }
            targets.push(target);
            let max = self.config().redirects_max;
            if has_new && targets.len() as u64 > max {
                let reason = format!("this site allows at most {max} forwarding targets");
                return Err(invalid("targets", SettingProblem::Limit(reason)));
            }
        }
        Ok(targets)
    }
}

fn check_vacation(vacation: &Vacation) -> Result<(), SieveError> {
    let subject = vacation.subject.as_deref().unwrap_or_default();
    if subject.len() > VACATION_SUBJECT_BYTES_MAX || subject.chars().any(char::is_control) {
        let reason =
            format!("the subject must be one line of at most {VACATION_SUBJECT_BYTES_MAX} bytes");
        return Err(invalid("subject", SettingProblem::Limit(reason)));
    }
    for (property, body) in [("textBody", &vacation.text_body), ("htmlBody", &vacation.html_body)] {
        let body = body.as_deref().unwrap_or_default();
        if body.len() > VACATION_BODY_BYTES_MAX || body.contains('\0') {
            let reason =
                format!("the text must have at most {VACATION_BODY_BYTES_MAX} bytes, and no NUL");
            return Err(invalid(property, SettingProblem::Limit(reason)));
        }
    }
    for (property, date) in [("fromDate", vacation.from), ("toDate", vacation.until)] {
        if date.is_some_and(|date| date < Timestamp(0) || date > DATE_MAX) {
            return Err(invalid(property, SettingProblem::Dates("the year must be 1970 to 9999")));
        }
    }
    match vacation.from.zip(vacation.until) {
        Some((from, until)) if vacation.is_enabled && until <= from => {
            let reason = SettingProblem::Dates("the vacation must end after it starts");
            Err(invalid("toDate", reason))
        }
        _ => Ok(()),
    }
}

fn invalid(property: &'static str, reason: SettingProblem) -> SieveError {
    SieveError::InvalidSetting { property, reason }
}
