//! Selection of the parts that move to the tier.
//!
//! A pass walks over all messages before it moves anything, since the last one may pin a part of the
//! first. A message that arrives later rewrites those that are a day old, so they are no longer due.

use std::collections::{BTreeSet, VecDeque};

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_mailbox::cold::{StoredPart, body_parts};
use mailrook_types::{BlobHash, millis};

use crate::{
    Interruption,
    packing::{NewPack, PackSize},
    pins::{Pins, text_digests},
    round::{Round, Timer},
    walk::{Message, MessageWalk, unless_damaged},
};

/// Number of bodies at which a pass stops collecting them, until they are packed.
const BODIES_MAX: usize = if cfg!(test) { 3 } else { 1 << 17 };

/// Number of values in one read of the replica.
const PAGE_VALUES: usize = 32;

#[derive(Default)]
pub(crate) struct Selection {
    /// Cutoff of the last pass that left only pinned parts behind.
    settled_ms: Option<i64>,
    /// Earliest write of a part that has become old since then.
    oldest_ms: Option<i64>,
    scan_timer: Timer,
    pass: Option<Pass>,
}

struct Pass {
    cutoff_ms: i64,
    walk: MessageWalk,
    /// Position from which bodies were no longer collected.
    overflow: Option<MessageWalk>,
    pins: Pins,
    /// Bodies with due parts, in the order of their messages.
    bodies: VecDeque<BlobHash>,
    /// True if a part was passed over for a reason that may end.
    has_skipped: bool,
}

impl Selection {
    /// Continues the pass, or starts one if parts are due. Returns true if more is due at once.
    pub(crate) fn run(&mut self, round: &Round<'_>) -> Result<bool, Interruption> {
        let old_ms = round.now_ms().saturating_sub(millis(round.policy.after));
        if self.pass.is_none() && !self.scan_timer.is_running(round.now_ms()) {
            self.find_oldest(round, old_ms)?;
        }
        let Some(oldest_ms) = self.oldest_ms else { return Ok(false) };
        let cutoff_ms = old_ms.min(round.host.backed_up_until_ms()?);
        // The clock or the backup may have gone back.
        self.pass.take_if(|pass| pass.cutoff_ms > cutoff_ms);
        if oldest_ms > cutoff_ms {
            return Err(Interruption::Waiting(
                "old attachments are not in a backup yet".to_owned(),
            ));
        }
        let pass = match &mut self.pass {
            Some(pass) => pass,
            none => none.insert(Pass::start(round, cutoff_ms)?),
        };
        if !pass.walk.is_finished() {
            pass.collect(round)?;
        } else if !pass.bodies.is_empty() {
            pass.pack(round)?;
        } else if let Some(overflow) = pass.overflow.take() {
            pass.walk = overflow;
        } else {
            self.settled_ms = (!pass.has_skipped).then_some(pass.cutoff_ms);
            (self.oldest_ms, self.pass) = (None, None);
        }
        Ok(self.pass.is_some())
    }

    fn find_oldest(&mut self, round: &Round<'_>, old_ms: i64) -> Result<(), Interruption> {
        self.settled_ms.take_if(|settled_ms| *settled_ms > old_ms);
        let mut oldest_ms = None;
        round.scan_parts(|part| {
            if is_due(&part, oldest_ms.unwrap_or(old_ms)) && part.written_ms > self.settled_ms {
                oldest_ms = part.written_ms;
            }
        })?;
        self.oldest_ms = oldest_ms;
        self.scan_timer.start(round.now_ms(), round.pass_interval_ms());
        Ok(())
    }
}

impl Pass {
    fn start(round: &Round<'_>, cutoff_ms: i64) -> Result<Pass, Interruption> {
        let (walk, pins, bodies) = (MessageWalk::start(round)?, Pins::new(), VecDeque::new());
        Ok(Pass { cutoff_ms, walk, overflow: None, pins, bodies, has_skipped: false })
    }

    fn collect(&mut self, round: &Round<'_>) -> Result<(), Interruption> {
        let mut walk = self.walk.clone();
        if self.bodies.len() >= BODIES_MAX {
            self.overflow.get_or_insert_with(|| walk.clone());
        }
        let advanced = walk.advance(round, |view, message| self.examine(view, message));
        self.walk = walk;
        advanced
    }

    fn examine(&mut self, view: &dyn ReadView, message: &Message) -> Result<(), KvError> {
        let parts = body_parts(view, &message.hash)?;
        if !parts.iter().any(|part| self.may_move(part)) {
            return Ok(());
        }
        let text = unless_damaged(text_digests(view, message))?;
        self.has_skipped |= text.is_none() || !message.is_served;
        let all = || parts.iter().map(|part| part.digest).collect();
        text.flatten().unwrap_or_else(all).iter().for_each(|digest| self.pins.insert(digest));
        let is_wanted = message.is_served && self.overflow.is_none();
        if is_wanted && parts.iter().any(|part| self.may_move(part)) {
            self.bodies.push_back(message.hash);
        }
        Ok(())
    }

    /// Moves the parts of the first bodies into one pack.
    fn pack(&mut self, round: &Round<'_>) -> Result<(), Interruption> {
        let mut pack = NewPack::start(round)?;
        let (parts, whole_bodies) = self.next_parts(round)?;
        for page in parts.chunks(PAGE_VALUES) {
            let values: Vec<Option<Vec<u8>>> = round.read(|view| {
                let get = |part: &StoredPart| unless_damaged(view.get(KeySpace::Body, &part.key()));
                page.iter().map(|part| get(part).map(Option::flatten)).collect()
            })?;
            for (part, value) in page.iter().zip(values) {
                if let Some(value) = value.filter(|value| blake3::hash(value) == part.digest) {
                    pack.add(part, &value)?;
                } else {
                    self.pins.insert(&part.digest);
                    self.has_skipped = true;
                }
            }
            round.pause()?;
        }
        pack.commit(round)?;
        self.bodies.drain(..whole_bodies);
        Ok(())
    }

    /// Returns the parts for one pack, and the number of bodies that have no others.
    fn next_parts(&self, round: &Round<'_>) -> Result<(Vec<StoredPart>, usize), Interruption> {
        let (mut parts, mut seen, mut size) = (Vec::new(), BTreeSet::new(), PackSize::default());
        for (index, hash) in self.bodies.iter().enumerate() {
            let of_body = round.read(|view| unless_damaged(body_parts(view, hash)))?;
            for part in of_body.into_iter().flatten() {
                if self.may_move(&part) && seen.insert(part.digest) {
                    if !size.try_add(round, &[part]) {
                        return Ok((parts, index));
                    }
                    parts.push(part);
                }
            }
            round.pause()?;
        }
        Ok((parts, self.bodies.len()))
    }

    fn may_move(&self, part: &StoredPart) -> bool {
        is_due(part, self.cutoff_ms) && !self.pins.contains(&part.digest)
    }
}

fn is_due(part: &StoredPart, cutoff_ms: i64) -> bool {
    part.location.is_none() && part.written_ms.is_some_and(|written_ms| written_ms <= cutoff_ms)
}
