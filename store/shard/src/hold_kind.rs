//! Kinds of hold that [`HoldReason`] does not tell apart, and their stored form.
//!
//! The kind is stored as a marker in the hold's detail. The markers are a format that older
//! releases read too: only this file may write or read them, and they must not be reworded.

use mailrook_types::Timestamp;

use crate::{HoldOwner, HoldReason, JobHold, limits::LAST_TEXT_MAX};

const HOOK_PREFIX: &str = "hook ";
const INDIVIDUAL_SUFFIX: &str = " (individual hold)";
/// Marks a quarantine that does not expire. No subject has a NUL.
const KEPT_SUFFIX: &str = "\0kept";

/// Kind of a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldKind {
    /// Quarantine by hooks. The subject names them and their verdicts.
    Hook,
    /// An administrator's hold on single jobs, which outlasts the release of their account. The
    /// subject is the administrator's name.
    Individual,
    /// Any other hold.
    Ordinary(HoldReason),
}

impl JobHold {
    /// Encodes a hold. No subject can change its kind: one that imitates a marker is quoted.
    pub fn new(kind: HoldKind, subject: &str, owner: HoldOwner, since: Timestamp) -> JobHold {
        let subject = subject.replace('\0', " ");
        let (reason, detail) = match kind {
            HoldKind::Hook => (HoldReason::Rule, framed(HOOK_PREFIX, &subject, "")),
            HoldKind::Individual => {
                (HoldReason::Administrator, framed("", &subject, INDIVIDUAL_SUFFIX))
            }
            HoldKind::Ordinary(reason) => (reason, framed("", &subject, "")),
        };
        let mut hold = JobHold { reason, owner, detail, since };
        if hold.kind() != kind {
            hold.detail = framed("\"", &subject, "\"");
        }
        hold
    }

    /// Decodes the kind.
    pub fn kind(&self) -> HoldKind {
        match self.reason {
            HoldReason::Rule if self.detail.starts_with(HOOK_PREFIX) => HoldKind::Hook,
            HoldReason::Administrator if self.detail.ends_with(INDIVIDUAL_SUFFIX) => {
                HoldKind::Individual
            }
            reason => HoldKind::Ordinary(reason),
        }
    }

    /// True for the hold of a rule or hook, unless the site has [kept](JobHold::keep) it.
    pub fn is_expiring_quarantine(&self) -> bool {
        self.reason == HoldReason::Rule && !self.detail.ends_with(KEPT_SUFFIX)
    }

    /// Makes a quarantine the site's, and stops its expiry. Its kind stays, so that no bulk
    /// release of other holds ends it.
    pub fn keep(&mut self) {
        self.detail = framed("", self.description(), KEPT_SUFFIX);
        self.owner = HoldOwner::Site;
    }

    /// Returns the detail as shown to an administrator.
    pub fn description(&self) -> &str {
        self.detail.trim_end_matches(KEPT_SUFFIX)
    }
}

/// Joins the parts, and truncates the subject so that the shard stores both markers.
fn framed(prefix: &str, subject: &str, suffix: &str) -> String {
    let len = subject.floor_char_boundary(LAST_TEXT_MAX - prefix.len() - suffix.len());
    [prefix, &subject[..len], suffix].concat()
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::select, test_runner::RngSeed};

    use super::{HoldKind::*, *};

    const RULE: HoldKind = Ordinary(HoldReason::Rule);
    const ADMINISTRATOR: HoldKind = Ordinary(HoldReason::Administrator);
    const UNDELIVERABLE: HoldKind = Ordinary(HoldReason::Undeliverable);

    fn hold(kind: HoldKind, subject: &str) -> JobHold {
        JobHold::new(kind, subject, HoldOwner::Site, Timestamp(0))
    }

    #[test]
    fn holds_keep_the_wording_of_0_4_0() {
        for (kind, subject, reason, detail) in [
            (Hook, "clamav (Eicar)", HoldReason::Rule, "hook clamav (Eicar)"),
            (RULE, "rule r1 (sender a@x.test)", HoldReason::Rule, "rule r1 (sender a@x.test)"),
            (Individual, "root", HoldReason::Administrator, "root (individual hold)"),
            (Individual, "", HoldReason::Administrator, " (individual hold)"),
            (ADMINISTRATOR, "hook keeper", HoldReason::Administrator, "hook keeper"),
            (
                UNDELIVERABLE,
                "x (individual hold)",
                HoldReason::Undeliverable,
                "x (individual hold)",
            ),
        ] {
            let (owner, since) = (HoldOwner::Site, Timestamp(0));
            let stored = JobHold { reason, owner, detail: detail.to_owned(), since };
            assert_eq!((stored.kind(), &stored), (kind, &hold(kind, subject)));
        }
        let mut kept = hold(Hook, "clamav");
        kept.keep();
        assert_eq!((&*kept.detail, kept.description()), ("hook clamav\0kept", "hook clamav"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_subject_changes_the_kind_or_the_expiry_of_a_hold(
            kind in select(vec![Hook, Individual, RULE, ADMINISTRATOR, UNDELIVERABLE]),
            padding in prop_oneof![Just(0), 490..520usize],
            parts in prop::collection::vec(
                select(vec![HOOK_PREFIX, INDIVIDUAL_SUFFIX, KEPT_SUFFIX, "\"", "ann"]),
                0..4,
            ),
        ) {
            let mut hold = hold(kind, &("é".repeat(padding) + &parts.concat())).truncated();
            prop_assert_eq!(hold.kind(), kind);
            prop_assert_eq!(hold.is_expiring_quarantine(), [Hook, RULE].contains(&kind));
            if hold.is_expiring_quarantine() {
                hold.keep();
                let hold = hold.truncated();
                prop_assert_eq!((hold.kind(), hold.is_expiring_quarantine()), (kind, false));
            }
        }
    }
}
