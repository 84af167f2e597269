//! Groups a message's recipients into jobs by destination, within the store's limits.

use std::collections::BTreeMap;

use mailrook_shard::{
    NewDeliveryJob, QueuedRecipient,
    limits::{JOBS_PER_MESSAGE_MAX, RECIPIENTS_PER_JOB_MAX},
};
use mailrook_types::Domain;

/// Maximum size of the recipients in one command. Together with 128 KiB of message body, this stays
/// well below the 512 KiB limit of a Raft log entry. Enough for 3,000 typical addresses.
const RECIPIENTS_BYTES_MAX: usize = 192 << 10;

/// Groups the recipients into delivery jobs, and splits the jobs into batches that each fit in one
/// queued message. Usually there is one batch.
pub fn batch_jobs(recipients: Vec<QueuedRecipient>) -> Vec<Vec<NewDeliveryJob>> {
    split_into_batches(jobs_by_destination(recipients))
}

/// Groups the recipients into delivery jobs, one destination per job.
fn jobs_by_destination(recipients: Vec<QueuedRecipient>) -> Vec<NewDeliveryJob> {
    let mut places: BTreeMap<Domain, Vec<QueuedRecipient>> = BTreeMap::new();
    for recipient in recipients {
        let destination = recipient.address.domain.clone();
        places.entry(destination).or_default().push(recipient);
    }
    let mut jobs = Vec::with_capacity(places.len());
    for (destination, recipients) in places {
        let mut recipients = recipients.into_iter().peekable();
        while recipients.peek().is_some() {
            jobs.push(NewDeliveryJob {
                destination: destination.clone(),
                recipients: recipients.by_ref().take(RECIPIENTS_PER_JOB_MAX).collect(),
                due: None,
                hold: None,
            });
        }
    }
    jobs
}

/// Splits jobs into batches that fit one command.
fn split_into_batches(jobs: Vec<NewDeliveryJob>) -> Vec<Vec<NewDeliveryJob>> {
    let mut commands: Vec<Vec<NewDeliveryJob>> = Vec::new();
    let mut bytes = 0;
    for job in jobs {
        let len: usize = job.recipients.iter().map(recipient_len).sum();
        bytes += len;
        match commands.last_mut() {
            Some(last) if last.len() < JOBS_PER_MESSAGE_MAX && bytes <= RECIPIENTS_BYTES_MAX => {
                last.push(job);
            }
            _ => {
                commands.push(vec![job]);
                bytes = len;
            }
        }
    }
    commands
}

/// Approximate encoded size of a recipient in a command, including its share of the delivery job's
/// overhead.
fn recipient_len(recipient: &QueuedRecipient) -> usize {
    let address = &recipient.address;
    let original = recipient.original_recipient.as_ref();
    let original = original.map_or(0, |(kind, address)| kind.len() + address.len());
    let filing = (recipient.target.as_ref()).and_then(|target| target.filing.as_ref());
    let filing = filing.map_or(0, |filing| mailrook_kv::encode(filing).len());
    64 + address.local.as_str().len() + 2 * address.domain.as_str().len() + original + filing
}

#[cfg(test)]
mod tests {
    use mailrook_types::Address;

    use super::*;

    fn recipient(text: &str) -> QueuedRecipient {
        QueuedRecipient {
            address: Address::parse(text).unwrap(),
            original_recipient: None,
            notify: None,
            last_diagnostic: None,
            target: None,
        }
    }

    #[test]
    fn jobs_and_commands_are_bounded() {
        let many = |n: usize, domains: usize| {
            let of = |at| recipient(&format!("user{at}@d{}.test", at % domains));
            jobs_by_destination((0..n).map(of).collect())
        };
        let one = many(250, 1);
        let sizes: Vec<usize> = one.iter().map(|job| job.recipients.len()).collect();
        assert_eq!(sizes, [100, 100, 50]);
        assert_eq!(many(1000, 300).len(), 300);
        assert_eq!(split_into_batches(many(1000, 300)).len(), 1);
        assert_eq!(split_into_batches(many(1000, 1000)).len(), 1);
        assert_eq!(split_into_batches(many(1001, 1001)).len(), 2);
        let parted = split_into_batches(many(10_000, 100));
        assert!(parted.len() > 1);
        for command in &parted {
            let len: usize =
                command.iter().flat_map(|job| &job.recipients).map(recipient_len).sum();
            assert!(len <= RECIPIENTS_BYTES_MAX);
        }
        let left: usize = parted.iter().flatten().map(|job| job.recipients.len()).sum();
        assert_eq!(left, 10_000);
    }
}
