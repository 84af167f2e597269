//! Delivery of one message to the shard's accounts, with deduplication of retransmissions.

use std::{collections::BTreeMap, iter};

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Flags, MailboxId, MailboxName, SpecialUse, Uid};

use crate::{
    CommandRefusal, DeduplicationKey, DeliverCommand, DeliverCommandRecipient,
    DeliveredMessageLocation, DeliveryOutcome, NewQueuedMessage, SieveActions,
    SieveDeliveryRefusal,
    apply::{
        append::{charge_upload, message_size, require_quota},
        queue,
        sieve_actions::{ScriptedDelivery, refuse},
    },
    body,
    deduplication::{self, StoredDelivery},
    field_reader::Damage,
    limits::{DEDUPLICATION_RETENTION, millis},
    mailbox_edit::MailboxEdit,
    mailbox_names, message,
    record::{AccountStatus, CachedReply, DeduplicationRecord, IndexRecord},
    reply_cache::{self, OperationLookup},
    sieve_records,
    transaction::{AccountEdit, HandlerResult, ShardTransaction, split_refusal},
    transmission::{TransmissionTime, is_stale},
};

/// Role of Sieve in a delivery. The slices hold the actions for each recipient.
#[derive(Clone, Copy)]
pub(crate) enum SieveCheck<'a> {
    /// The message is not incoming mail, so scripts do not apply.
    Bypassed,
    /// Scripts must have been run against the account's current Sieve state.
    Checked(&'a [Option<SieveActions>]),
    /// See [`ShardCommand::into_salvage`](crate::ShardCommand::into_salvage).
    Salvaged(&'a [Option<SieveActions>]),
}

/// Delivers to each recipient independently. Returns the outcomes in the order of the recipients.
pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &DeliverCommand,
    begun: TransmissionTime,
    sieve: SieveCheck<'_>,
) -> Result<Vec<DeliveryOutcome>, KvError> {
    // Several addresses of one account may be named: together they are one operation on it.
    let mut parts: BTreeMap<AccountId, Vec<usize>> = BTreeMap::new();
    for (at, recipient) in command.recipients.iter().enumerate() {
        parts.entry(recipient.account).or_default().push(at);
    }
    let mut outcomes =
        vec![DeliveryOutcome::Refused(CommandRefusal::NoSuchAccount); command.recipients.len()];
    for (account, places) in parts {
        let of_account = deliver_to(tx, command, begun, sieve, account, &places)?;
        for (at, outcome) in places.into_iter().zip(of_account) {
            outcomes[at] = outcome;
        }
    }
    Ok(outcomes)
}

/// Delivers to one account, exactly once.
fn deliver_to(
    tx: &mut ShardTransaction<'_>,
    command: &DeliverCommand,
    begun: TransmissionTime,
    sieve: SieveCheck<'_>,
    id: AccountId,
    places: &[usize],
) -> Result<Vec<DeliveryOutcome>, KvError> {
    let refused =
        |refusal: CommandRefusal| Ok(vec![DeliveryOutcome::Refused(refusal); places.len()]);
    let Some(mut account) = tx.account(id)? else {
        return refused(CommandRefusal::NoSuchAccount);
    };
    let cache = match reply_cache::look_up(&account, &command.op)? {
        OperationLookup::New(cache) => cache,
        OperationLookup::Repeated(CachedReply::Delivery(outcomes))
            if outcomes.len() == places.len() =>
        {
            return Ok(outcomes);
        }
        // The client has used one operation number for two different operations.
        OperationLookup::Repeated(_) => return refused(CommandRefusal::StaleOperation),
        OperationLookup::Refused(refusal) => return refused(refusal),
    };
    if account.record.is_moved_or_moving() {
        return refused(CommandRefusal::AccountNotHere);
    }
    if account.record.status != AccountStatus::Live {
        return refused(CommandRefusal::NoSuchAccount);
    }
    let mut outcomes = Vec::with_capacity(places.len());
    let mut outgoing = Vec::new();
    for at in places {
        let outcome = deliver(&mut account, command, begun, sieve, *at, &mut outgoing);
        let outcome = split_refusal(outcome)?;
        // JMAP creates emails as deliveries without scripts or trace fields.
        if matches!(sieve, SieveCheck::Bypassed) && command.recipients[*at].prefix.is_empty() {
            charge_upload(&mut account, &command.body, outcome.is_err());
        }
        outcomes.push(outcome.unwrap_or_else(DeliveryOutcome::Refused));
    }
    // The proposer sends what is missing and retries the same operation, so this outcome is not
    // cached.
    let is_incomplete = |outcome: &DeliveryOutcome| {
        use CommandRefusal::{BodyMissing, TransmissionTimeNeeded};
        matches!(outcome, DeliveryOutcome::Refused(BodyMissing | TransmissionTimeNeeded))
    };
    if !outcomes.iter().any(is_incomplete) {
        cache.store_reply(&mut account, &command.op, CachedReply::Delivery(outcomes.clone()));
    }
    account.commit();
    queue::add_messages(tx, &outgoing)?;
    Ok(outcomes)
}

/// Delivers to the recipient with the index `at`. Adds the mail that its scripts send to `outgoing`.
fn deliver(
    account: &mut AccountEdit<'_>,
    command: &DeliverCommand,
    begun: TransmissionTime,
    sieve: SieveCheck<'_>,
    at: usize,
    outgoing: &mut Vec<NewQueuedMessage>,
) -> HandlerResult<DeliveryOutcome> {
    let recipient = &command.recipients[at];
    let mailbox = final_mailbox(account, recipient.mailbox.as_ref())?;
    let mut mailbox = MailboxEdit::open(account, mailbox)?;
    if let Some(key) = &command.key
        && let Some(known) = find_duplicate(account, recipient, mailbox.id, key, begun)?
    {
        return accept_again(account, &known, begun).map(DeliveryOutcome::Duplicate);
    }
    // The cutover may be among the entries that a replay across a gap lacks.
    if account.record.adoption.is_exclusive() && !matches!(sieve, SieveCheck::Salvaged(_)) {
        return Err(CommandRefusal::AccountMigrating.into());
    }
    let actions = match sieve {
        SieveCheck::Bypassed => None,
        SieveCheck::Checked(all) | SieveCheck::Salvaged(all) => {
            all.get(at).and_then(Option::as_ref)
        }
    };
    if matches!(sieve, SieveCheck::Checked(_))
        && sieve_records::delivery_state(account.view.as_read_view(), account.id)?
            != actions.map_or(0, |actions| actions.state)
    {
        return Err(refuse(SieveDeliveryRefusal::StaleState));
    }
    if let Some(actions) = actions {
        let scripted = ScriptedDelivery {
            command,
            recipient,
            actions,
            begun,
            is_salvage: matches!(sieve, SieveCheck::Salvaged(_)),
        };
        return scripted.apply(account, outgoing).map(DeliveryOutcome::Delivered);
    }
    mailbox.make_room(1)?;
    let size = message_size(&command.body, &recipient.prefix)?;
    require_quota(account, 1, size.into())?;
    body::require_body(account.view, account.now, &command.body)?;
    let keywords = keywords_that_fit(account, &mut mailbox, &recipient.flags)?;
    let place = (mailbox.id, mailbox.record.uid_next);
    let entry = IndexRecord {
        modseq: 0,
        system: recipient.flags.system,
        internal_date_ms: command.received.0,
        saved_ms: account.now,
        size,
        crlf_growth: command.body.crlf_growth,
        message: message::create(account, &command.body, &recipient.prefix, place)?,
        keywords,
    };
    let added = mailbox.add(account, vec![entry])?;
    let delivered = DeliveredMessageLocation {
        mailbox: mailbox.id,
        uid: added.first().ok_or(Damage("a delivered message was not assigned a UID"))?,
    };
    mailbox.commit(account);
    store_key(account, command, begun, delivered)?;
    Ok(DeliveryOutcome::Delivered(delivered))
}

/// Stores the command's deduplication key, if it has one.
pub(super) fn store_key(
    account: &mut AccountEdit<'_>,
    command: &DeliverCommand,
    begun: TransmissionTime,
    delivered: DeliveredMessageLocation,
) -> Result<(), KvError> {
    if let Some(key) = &command.key {
        let record = DeduplicationRecord {
            uid: delivered.uid.get(),
            expires_ms: account.now.saturating_add(millis(DEDUPLICATION_RETENTION)),
            transmission: begun.accept(None, account.now),
        };
        deduplication::store(account, delivered.mailbox, key, record)?;
    }
    Ok(())
}

/// Returns the requested mailbox if it exists, otherwise INBOX.
pub(super) fn final_mailbox(
    account: &AccountEdit<'_>,
    asked: Option<&MailboxName>,
) -> HandlerResult<MailboxId> {
    let asked = match asked {
        Some(name) => mailbox_names::find(account.view.as_read_view(), account.id, name)?,
        None => None,
    };
    match asked {
        Some(id) => Ok(id),
        None => mailbox_names::require_mailbox(account, &MailboxName::inbox()),
    }
}

/// Finds an earlier delivery of the same transmission: in the target mailbox, in the mailbox that
/// would have been used without a filter, or in Junk, because the earlier attempt may have been
/// scored differently.
fn find_duplicate(
    account: &AccountEdit<'_>,
    recipient: &DeliverCommandRecipient,
    mailbox: MailboxId,
    key: &DeduplicationKey,
    begun: TransmissionTime,
) -> HandlerResult<Option<StoredDelivery>> {
    let instead_of = match &recipient.instead_of {
        Some(asked) => Some(final_mailbox(account, Some(asked))?),
        None => None,
    };
    let special_uses = account.record.special_uses.iter();
    let junk = special_uses.filter(|(special_use, _)| *special_use == SpecialUse::Junk);
    let places = iter::once(mailbox).chain(instead_of);
    let view = account.view.as_read_view();
    for mailbox in places.chain(junk.map(|(_, id)| *id)) {
        let stored = StoredDelivery::read(account, mailbox, key)?;
        if let Some(stored) = stored.filter(|stored| stored.record.expires_ms > account.now)
            && !is_stale(stored.record.transmission, view, account.now)?
            && begun.repeats(stored.record.transmission)?
        {
            return Ok(Some(stored));
        }
    }
    Ok(None)
}

/// Records the retransmission of an already delivered message, and returns the message's location.
fn accept_again(
    account: &mut AccountEdit<'_>,
    known: &StoredDelivery,
    begun: TransmissionTime,
) -> HandlerResult<DeliveredMessageLocation> {
    let uid = Uid::new(known.record.uid).ok_or(Damage("a delivered message has no UID"))?;
    let record = DeduplicationRecord {
        transmission: begun.accept(known.record.transmission, account.now),
        ..known.record
    };
    known.replace(account, record);
    Ok(DeliveredMessageLocation { mailbox: known.mailbox, uid })
}

/// Returns the keywords that fit within the mailbox's limit. The rest are dropped, so that the
/// delivery does not fail.
pub(super) fn keywords_that_fit(
    account: &AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    flags: &Flags,
) -> Result<Vec<u16>, KvError> {
    let mut numbers = Vec::new();
    for keyword in &flags.keywords {
        if let Ok(number) =
            split_refusal(mailbox.keyword_numbers(account, std::slice::from_ref(keyword)))?
        {
            numbers.extend(number);
        }
    }
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{MailboxName, SpecialUse, Timestamp, Uid};

    use crate::{
        AccountOperation, CommandRefusal, DeduplicationKey, DeliverCommand,
        DeliverCommandRecipient, DeliveredMessageLocation, DeliveryAckConfirmation,
        DeliveryOutcome, NewMailbox, ShardCommand, ShardReply,
        limits::{CONFIRMED_KEY_RETENTION, millis},
        testing::*,
    };

    fn deliver(world: &mut World, deliver: &DeliverCommand) -> Vec<DeliveryOutcome> {
        match world.apply(&ShardCommand::Deliver(deliver.clone())) {
            ShardReply::Deliver(outcomes) => outcomes,
            other => panic!("not a delivery's reply: {other:?}"),
        }
    }

    /// Delivers what a client transmits, as front ends do: the begin is told only if it matters.
    fn transmit(
        world: &mut World,
        delivery: &DeliverCommand,
        begun_ms: i64,
    ) -> Vec<DeliveryOutcome> {
        let needed = DeliveryOutcome::Refused(CommandRefusal::TransmissionTimeNeeded);
        let mut apply = |begun| {
            let delivery = delivery.clone();
            match world.apply(&ShardCommand::DeliverTransmission { delivery, begun }) {
                ShardReply::Deliver(outcomes) => outcomes,
                other => panic!("not a delivery's reply: {other:?}"),
            }
        };
        match apply(None) {
            outcomes if outcomes.contains(&needed) => apply(Some(Timestamp(begun_ms))),
            outcomes => outcomes,
        }
    }

    /// Attempt of a front end of its own to deliver the same bytes.
    fn attempt(world: &mut World, front_end: u64) -> DeliverCommand {
        let mut delivery = world.delivery(7);
        delivery.op.sequence = 10 + front_end;
        delivery
    }

    fn confirm(world: &mut World, uid: u32) {
        let confirmation = DeliveryAckConfirmation {
            account: ACCOUNT,
            mailbox: INBOX,
            uid: Uid::new(uid).unwrap(),
            key: DeduplicationKey([7; 32]),
        };
        assert_eq!(world.apply(&ShardCommand::Confirm(vec![confirmation])), ShardReply::Done);
    }

    /// Two front ends hang while they carry a message. Its client gives both up, sends it through a
    /// third one, and sees the acknowledgement.
    #[test]
    fn a_transmission_that_arrives_after_the_confirmation_adds_nothing() {
        let mut world = World::new();
        let begun_ms = world.now;
        let late = [attempt(&mut world, 1), attempt(&mut world, 2)];
        world.now += 5_000;
        let answered = attempt(&mut world, 3);
        let begun_again_ms = world.now;
        assert_eq!(
            transmit(&mut world, &answered, begun_again_ms),
            [DeliveryOutcome::Delivered(at(1))]
        );
        confirm(&mut world, 1);
        confirm(&mut world, 1);
        world.now += 20_000;
        for late in &late {
            assert_eq!(transmit(&mut world, late, begun_ms), [DeliveryOutcome::Duplicate(at(1))]);
        }
        // A device has the same alarm again.
        let on_purpose = attempt(&mut world, 4);
        let begun_ms = world.now;
        assert_eq!(
            transmit(&mut world, &on_purpose, begun_ms),
            [DeliveryOutcome::Delivered(at(2))]
        );
        assert_eq!(
            transmit(&mut world, &late[0], begun_again_ms),
            [DeliveryOutcome::Duplicate(at(1))],
            "the first reply is cached"
        );
        assert_eq!(world.uids(INBOX), "1:2");
    }

    /// The first attempt arrives before the client has sent the message for the last time, and the
    /// second one after that.
    #[test]
    fn attempts_may_arrive_in_any_order() {
        let mut world = World::new();
        let (first, second) = (attempt(&mut world, 1), attempt(&mut world, 2));
        let begun_ms = world.now;
        assert_eq!(transmit(&mut world, &first, begun_ms), [DeliveryOutcome::Delivered(at(1))]);
        let second_begun_ms = world.now;
        world.now += 5_000;
        let third = attempt(&mut world, 3);
        let begun_ms = world.now;
        assert_eq!(transmit(&mut world, &third, begun_ms), [DeliveryOutcome::Duplicate(at(1))]);
        confirm(&mut world, 1);
        assert_eq!(
            transmit(&mut world, &second, second_begun_ms),
            [DeliveryOutcome::Duplicate(at(1))]
        );
    }

    #[test]
    fn the_key_of_a_confirmed_delivery_is_deleted_after_a_while() {
        let mut world = World::new();
        let delivery = world.delivery(7);
        let begun_ms = world.now;
        transmit(&mut world, &delivery, begun_ms);
        let pairs = world.pairs();
        confirm(&mut world, 1);
        world.apply(&ShardCommand::Tick);
        assert_eq!(world.pairs(), pairs);
        world.now += millis(CONFIRMED_KEY_RETENTION);
        world.apply(&ShardCommand::Tick);
        assert_eq!(world.pairs(), pairs - 2, "the key and its expiry");
    }

    fn at(uid: u32) -> DeliveredMessageLocation {
        DeliveredMessageLocation { mailbox: INBOX, uid: Uid::new(uid).unwrap() }
    }

    #[test]
    fn a_transmission_repeated_before_its_confirmation_is_one_message() {
        let mut world = World::new();
        let first = world.delivery(7);
        let again = world.delivery(7);
        assert_eq!(deliver(&mut world, &first), [DeliveryOutcome::Delivered(at(1))]);
        assert_eq!(deliver(&mut world, &again), [DeliveryOutcome::Duplicate(at(1))]);
        assert_eq!(world.uids(INBOX), "1");
    }

    #[test]
    fn after_its_confirmation_it_is_another_message() {
        let mut world = World::new();
        let first = world.delivery(7);
        deliver(&mut world, &first);
        let mut second = world.delivery(7);
        second.confirmed_acks.push(DeliveryAckConfirmation {
            account: ACCOUNT,
            mailbox: INBOX,
            uid: Uid::MIN,
            key: DeduplicationKey([7; 32]),
        });
        assert_eq!(deliver(&mut world, &second), [DeliveryOutcome::Delivered(at(2))]);
        // The repeated command does not confirm its own deliveries.
        assert_eq!(deliver(&mut world, &second), [DeliveryOutcome::Delivered(at(2))]);
        let third = world.delivery(7);
        assert_eq!(deliver(&mut world, &third), [DeliveryOutcome::Duplicate(at(2))]);
    }

    /// The confirmation was delayed, and meanwhile its repetition arrived and the same bytes were
    /// delivered again.
    #[test]
    fn a_late_confirmation_releases_no_later_delivery() {
        let mut world = World::new();
        let first = world.delivery(7);
        deliver(&mut world, &first);
        let confirmed = |number: u32| {
            ShardCommand::Confirm(vec![DeliveryAckConfirmation {
                account: ACCOUNT,
                mailbox: INBOX,
                uid: Uid::new(number).unwrap(),
                key: DeduplicationKey([7; 32]),
            }])
        };
        world.apply(&confirmed(1));
        let second = world.delivery(7);
        assert_eq!(deliver(&mut world, &second), [DeliveryOutcome::Delivered(at(2))]);
        world.apply(&confirmed(1));
        let again = world.delivery(7);
        assert_eq!(deliver(&mut world, &again), [DeliveryOutcome::Duplicate(at(2))]);
        world.apply(&confirmed(2));
        let third = world.delivery(7);
        assert_eq!(deliver(&mut world, &third), [DeliveryOutcome::Delivered(at(3))]);
    }

    #[test]
    fn suppression_ends_after_a_week() {
        let mut world = World::new();
        let first = world.delivery(7);
        deliver(&mut world, &first);
        world.now += 7 * 86_400_000;
        let late = world.delivery(7);
        assert_eq!(deliver(&mut world, &late), [DeliveryOutcome::Delivered(at(2))]);
    }

    #[test]
    fn each_recipient_has_an_outcome_of_its_own() {
        let mut world = World::new();
        let lists = world.create("lists").unwrap();
        let mut delivery = world.delivery(7);
        let to = |account: u64, mailbox: &str| DeliverCommandRecipient {
            account: mailrook_types::AccountId(account),
            mailbox: Some(name(mailbox)),
            instead_of: None,
            prefix: Vec::new(),
            flags: mailrook_types::Flags::default(),
        };
        delivery.recipients = vec![to(1, "lists"), to(5, "lists"), to(1, "gone"), to(1, "INBOX")];
        let in_lists = DeliveredMessageLocation { mailbox: lists, uid: Uid::MIN };
        let outcomes = [
            DeliveryOutcome::Delivered(in_lists),
            DeliveryOutcome::Refused(CommandRefusal::NoSuchAccount),
            DeliveryOutcome::Delivered(at(1)),
            // The requested mailbox does not exist, so both came to INBOX.
            DeliveryOutcome::Duplicate(at(1)),
        ];
        assert_eq!(deliver(&mut world, &delivery), outcomes);
        assert_eq!(deliver(&mut world, &delivery), outcomes);
    }

    /// The filter may judge the same message differently after it has learnt more.
    #[test]
    fn what_is_judged_anew_is_no_other_message() {
        let mut world = World::new();
        let (lists, junk) = (world.create("lists").unwrap(), "Junk");
        let new_junk =
            NewMailbox { name: name(junk), special_use: Some(SpecialUse::Junk), subscribed: true };
        world.change(AccountOperation::CreateMailbox(new_junk)).unwrap();
        for (key, address) in [(7, None), (8, Some("lists"))] {
            for junk_first in [true, false] {
                let key = key + 10 * u8::from(junk_first);
                let mut judged = |is_junk: bool| {
                    let mut delivery = world.delivery(key);
                    let recipient = &mut delivery.recipients[0];
                    recipient.mailbox = address.map(name);
                    if is_junk {
                        let asked = recipient.mailbox.replace(name(junk));
                        recipient.instead_of = asked.or(Some(MailboxName::inbox()));
                    }
                    deliver(&mut world, &delivery)[0].clone()
                };
                let DeliveryOutcome::Delivered(first) = judged(junk_first) else {
                    panic!("not delivered");
                };
                let is_here = first.mailbox == address.map_or(INBOX, |_| lists);
                assert_eq!(is_here, !junk_first);
                for is_junk in [true, false] {
                    assert_eq!(judged(is_junk), DeliveryOutcome::Duplicate(first));
                }
            }
        }
    }

    #[test]
    fn a_deleted_account_gets_nothing() {
        let mut world = World::new();
        world.change(AccountOperation::Account(crate::AccountAdminOperation::Delete)).unwrap();
        let delivery = world.delivery(7);
        assert_eq!(
            deliver(&mut world, &delivery),
            [DeliveryOutcome::Refused(CommandRefusal::NoSuchAccount)]
        );
    }
}
