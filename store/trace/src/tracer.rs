//! Bounded buffer between the code that handles mail and the task that stores its trace.

use std::{
    fmt::{self, Display},
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mailrook_budget::sizing::MemoryShare;
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::{TraceEvent, TraceStep};

/// Memory for events about accepted mail: up to 30,000 messages, which covers a failover at full load.
pub(crate) fn mail_bytes_max() -> usize {
    MemoryShare::Trace.as_usize() - refusal_bytes_max()
}

/// Memory for refusals. It is separate, so that a flood of them displaces nothing else.
fn refusal_bytes_max() -> usize {
    MemoryShare::Trace.as_usize() / 5
}

/// Sustained rate at which refusals are recorded. Refusals cost the sender nothing, so only this
/// rate limits the disk space that they use.
const REFUSALS_PER_SECOND: f64 = 50.0;

/// Number of refusals that may be recorded in a burst, above the sustained rate.
pub(crate) const REFUSAL_BURST: u32 = 10_000;

/// Maximum number of steps in a stored event, so that it fits in a segment. Further steps continue
/// in another event.
const STEPS_MAX: usize = 100;

/// Handle through which events are recorded. It never blocks. The default handle records nothing.
#[derive(Clone, Default)]
pub struct Tracer(Arc<Shared>);

/// Kind of an event, which decides the budget that it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventClass {
    /// The event concerns mail that was accepted.
    Mail = 0,
    /// The event is a rejection or deferral in an SMTP session.
    Refusal = 1,
}

/// Numbers of events since the start of the process, indexed by [`EventClass`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TracerCounts {
    /// Events that were buffered.
    pub recorded: [u64; 2],
    /// Events that exceeded the buffer or the rate limit.
    pub dropped: [u64; 2],
}

#[derive(Default)]
struct Shared {
    is_enabled: AtomicBool,
    buffer: Mutex<Buffer>,
    filled: Notify,
}

#[derive(Default)]
struct Buffer {
    backlog: Backlog,
    bytes: [usize; 2],
    counts: TracerCounts,
    /// Used part of [`REFUSAL_BURST`], with the time at which it was last updated.
    refusals: Option<(f64, Instant)>,
}

/// Content of the buffer.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Events in order, each with its approximate size.
    pub(crate) events: Vec<(TraceEvent, usize)>,
    /// Numbers of dropped events, indexed by [`EventClass`].
    pub(crate) dropped: [u64; 2],
}

impl Tracer {
    /// True if events are recorded. Callers check it before they build an event.
    pub fn is_enabled(&self) -> bool {
        self.0.is_enabled.load(Ordering::Relaxed)
    }

    /// Buffers an event with the current time, or counts it as dropped.
    pub fn record(&self, class: EventClass, mut event: TraceEvent) {
        if !self.is_enabled() {
            return;
        }
        event.at = Timestamp::now();
        let further = event.steps.split_off(event.steps.len().min(STEPS_MAX));
        let continue_with = |steps: &[TraceStep]| TraceEvent {
            at: event.at,
            steps: steps.to_vec(),
            ..TraceEvent::new(&*event.id)
        };
        let continued: Vec<_> = further.chunks(STEPS_MAX).map(continue_with).collect();
        for mut event in [event].into_iter().chain(continued) {
            let bytes = event.bound();
            self.0.buffer.lock().push(class, event, bytes);
        }
        self.0.filled.notify_one();
    }

    /// Adds a step to the trace of the accepted message with this log id.
    pub fn note(&self, id: &str, topic: &'static str, text: impl Display) {
        self.record_steps(id, vec![TraceStep::new(topic, text)]);
    }

    /// Counters since the start of the process.
    pub fn counts(&self) -> TracerCounts {
        self.0.buffer.lock().counts
    }

    pub(crate) fn record_steps(&self, id: &str, steps: Vec<TraceStep>) {
        if !steps.is_empty() {
            let event = TraceEvent::new(id);
            self.record(EventClass::Mail, TraceEvent { steps, ..event });
        }
    }

    pub(crate) fn set_enabled(&self, is_enabled: bool) {
        self.0.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Waits until something was recorded or dropped since the last call.
    pub(crate) async fn wait_for_events(&self) {
        self.0.filled.notified().await;
    }

    pub(crate) fn is_empty(&self) -> bool {
        let backlog = &self.0.buffer.lock().backlog;
        backlog.events.is_empty() && backlog.dropped == [0; 2]
    }

    pub(crate) fn take_backlog(&self) -> Backlog {
        let mut buffer = self.0.buffer.lock();
        buffer.bytes = [0; 2];
        mem::take(&mut buffer.backlog)
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tracer")
    }
}

impl Buffer {
    fn push(&mut self, class: EventClass, event: TraceEvent, bytes: usize) {
        let at = class as usize;
        let total = self.bytes[at] + bytes;
        let has_room = match class {
            EventClass::Mail => total <= mail_bytes_max(),
            EventClass::Refusal => total <= refusal_bytes_max() && self.admit_refusal(),
        };
        if has_room {
            self.bytes[at] = total;
            self.counts.recorded[at] += 1;
            self.backlog.events.push((event, bytes));
        } else {
            self.counts.dropped[at] += 1;
            self.backlog.dropped[at] += 1;
        }
    }

    /// Applies the rate limit, which is a leaky bucket.
    fn admit_refusal(&mut self) -> bool {
        let now = Instant::now();
        let level = self.refusals.map_or(0.0, |(level, at)| {
            (level - (now - at).as_secs_f64() * REFUSALS_PER_SECOND).max(0.0)
        });
        let has_room = level + 1.0 <= f64::from(REFUSAL_BURST);
        if has_room {
            self.refusals = Some((level + 1.0, now));
        }
        has_room
    }
}
