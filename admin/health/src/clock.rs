//! Problems of a node's clock: jumps, and a Raft log whose timestamps are ahead of it.

use std::time::Duration;

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_cluster::{CLOCK_JUMP_MIN, ClockStatus, JUMP_BELIEVED_AFTER};
use mailrook_doctor::clock_off;
use mailrook_types::{Domain, millis};

/// Time for which an accepted clock jump is listed as a problem, long enough to raise an alert. The
/// jump is often real downtime.
const JUMP_REPORTED_FOR: Duration = Duration::from_secs(3600);

/// Lists the problems of a clock that is `log_lead` behind the newest Raft log entry.
pub fn clock_problems(host: &Domain, clock: &ClockStatus, log_lead: Duration) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |found: String, advice: &str| {
        let finding = Finding::new(Severity::Warning, "node", host, found);
        findings.push(finding.with_advice(advice).in_subsystem(Subsystem::Clock));
    };
    if !clock.ignored_jump.is_zero() {
        let (off, minutes) =
            (clock_off(millis(clock.ignored_jump)), JUMP_BELIEVED_AFTER.as_secs() / 60);
        add(
            format!(
                "The clock of {host} has jumped, and is {off} the server's time. The jump is ignored for {minutes} minutes."
            ),
            "If the clock is wrong, correct it now. If it is right, wait, or restart the server.",
        );
    }
    if !clock.unconfirmed_jump.is_zero() && clock.unconfirmed_for < JUMP_REPORTED_FOR {
        let off = clock_off(millis(clock.unconfirmed_jump));
        add(
            format!(
                "The clock of {host} is {off} its last known time: the server was off for that long, or a clock in the site is or was wrong."
            ),
            "Check the date on all nodes. Once it is correct, this notice clears within an hour. For one day, \
             the missing time does not count towards queue lifetime or backup retention.",
        );
    }
    if log_lead > CLOCK_JUMP_MIN {
        let off = clock_off(-millis(log_lead));
        add(
            format!(
                "The clock is {off} the newest entry of the Raft log: the clock is wrong now, or \
                 was ahead earlier."
            ),
            "Correct the clocks of all nodes. The Raft log's time is rewound within minutes, or \
             immediately by `mailrook cluster rewind-time`. Until then, logins and scheduled mail \
             may fail.",
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn believed_jump_is_reported_for_an_hour() {
        let host = Domain::parse("mail.example.test").unwrap();
        let count_after = |minutes: u64| {
            let clock = ClockStatus {
                unconfirmed_jump: Duration::from_secs(2 * 86_400),
                unconfirmed_for: Duration::from_secs(minutes * 60),
                ..ClockStatus::default()
            };
            clock_problems(&host, &clock, Duration::ZERO).len()
        };
        assert_eq!((count_after(59), count_after(60)), (1, 0));
        assert_eq!(clock_problems(&host, &ClockStatus::default(), CLOCK_JUMP_MIN), []);
    }
}
