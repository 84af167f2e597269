//! Runs one thread at a time, and advances the time when all are blocked.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use crate::{
    Process, calls,
    descriptor::ObjectId,
    kernel::{Call, Kernel},
};

/// Time that passes at each context switch.
const SWITCH_TIME: Duration = Duration::from_micros(5);

/// Number of clock reads for which a thread that does not wait is charged [`SPIN_TIME`].
const SPIN_CLOCK_READS: u32 = 1_000;
const SPIN_TIME: Duration = Duration::from_millis(100);

/// Index of a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ThreadId(usize);

/// Something that a thread can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// Wake-up of the futex at this address.
    Futex(usize),
    /// Change of a socket, or of a set of them.
    Object(ObjectId),
    ThreadEnd(ThreadId),
    ProcessEnd(Process),
}

/// Action of a timer.
pub(crate) enum Alarm {
    Wake(ThreadId),
    /// Delivers the next segment of a socket.
    Transmit(ObjectId),
}

type TimerKey = (Duration, u64);

/// Permission of one real thread to run.
#[derive(Default)]
pub(crate) struct Turn(AtomicU32);

impl Turn {
    pub fn give(&self) {
        self.0.store(1, Ordering::Release);
        calls::real_futex_wake(&self.0);
    }

    pub fn wait(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            calls::real_futex_wait(&self.0);
        }
    }
}

struct Thread {
    process: Process,
    turn: &'static Turn,
    conditions: Vec<Condition>,
    timeout: Option<TimerKey>,
    has_timed_out: bool,
    /// Number of times that it has read the monotonic clock since it last waited.
    clock_reads: u32,
    has_ended: bool,
}

/// Threads and timers.
#[derive(Default)]
pub(crate) struct Scheduler {
    threads: Vec<Thread>,
    running: ThreadId,
    runnable: Vec<ThreadId>,
    /// Runnable threads of paused machines.
    paused: Vec<ThreadId>,
    waiting: BTreeMap<Condition, Vec<ThreadId>>,
    timers: BTreeMap<TimerKey, Alarm>,
    timers_set: u64,
    /// Threads by their `pthread_t`.
    pub by_handle: BTreeMap<usize, ThreadId>,
    switches: u64,
    digest: u64,
}

impl Scheduler {
    pub fn adopt_first_thread(&mut self) {
        self.add_thread(Process(0));
        self.runnable.clear();
    }

    pub fn add_thread(&mut self, process: Process) -> (ThreadId, &'static Turn) {
        let (id, turn) = (ThreadId(self.threads.len()), &*Box::leak(Box::default()));
        self.threads.push(Thread {
            process,
            turn,
            conditions: Vec::new(),
            timeout: None,
            has_timed_out: false,
            clock_reads: 0,
            has_ended: false,
        });
        self.runnable.push(id);
        (id, turn)
    }

    pub fn running(&self) -> ThreadId {
        self.running
    }

    pub fn running_turn(&self) -> &'static Turn {
        self.threads[self.running.0].turn
    }

    pub fn running_process(&self) -> Process {
        self.threads[self.running.0].process
    }

    pub fn has_ended(&self, thread: ThreadId) -> bool {
        self.threads[thread.0].has_ended
    }

    pub fn digest(&self) -> (u64, u64) {
        (self.switches, self.digest)
    }

    pub fn set_timer(&mut self, at: Duration, alarm: Alarm) -> TimerKey {
        self.timers_set += 1;
        self.timers.insert((at, self.timers_set), alarm);
        (at, self.timers_set)
    }

    /// Wakes up to `count` of the threads that wait for `condition`, and returns their number.
    pub fn wake(&mut self, condition: Condition, count: usize) -> usize {
        let mut woken = 0;
        while woken < count
            && let Some(&thread) = self.waiting.get(&condition).and_then(|all| all.first())
        {
            self.stop_waiting(thread);
            self.runnable.push(thread);
            woken += 1;
        }
        woken
    }

    pub fn wake_all(&mut self, condition: Condition) {
        self.wake(condition, usize::MAX);
    }

    /// Lets the threads of machines that are no longer paused run again.
    pub fn resume(&mut self) {
        self.runnable.append(&mut self.paused);
    }

    /// Makes sure that a thread is never chosen again.
    pub fn end_thread(&mut self, thread: ThreadId) {
        self.stop_waiting(thread);
        self.threads[thread.0].has_ended = true;
        self.wake_all(Condition::ThreadEnd(thread));
    }

    pub fn end_threads_of(&mut self, process: Process) {
        for index in 0..self.threads.len() {
            if self.threads[index].process == process {
                self.end_thread(ThreadId(index));
            }
        }
    }

    fn stop_waiting(&mut self, id: ThreadId) {
        let thread = &mut self.threads[id.0];
        if let Some(timeout) = thread.timeout.take() {
            self.timers.remove(&timeout);
        }
        for condition in thread.conditions.drain(..) {
            let others = self.waiting.entry(condition).or_default();
            others.retain(|other| *other != id);
            if others.is_empty() {
                self.waiting.remove(&condition);
            }
        }
    }
}

impl Kernel {
    /// Makes another thread, or the same one, the running one.
    pub(crate) fn choose_thread(&mut self) -> &'static Turn {
        self.now += SWITCH_TIME;
        loop {
            while let Some(timer) = self.scheduler.timers.first_entry()
                && (timer.key().0 <= self.now || self.scheduler.runnable.is_empty())
            {
                let ((at, _), alarm) = timer.remove_entry();
                self.now = self.now.max(at);
                self.ring(alarm);
            }
            let scheduler = &mut self.scheduler;
            assert!(!scheduler.runnable.is_empty(), "deadlock: all threads wait for ever");
            let id = scheduler.runnable.swap_remove(self.chance.index(scheduler.runnable.len()));
            let thread = &scheduler.threads[id.0];
            if thread.has_ended {
                continue;
            }
            if self.machines[self.processes[thread.process.0].machine.0].is_paused {
                scheduler.paused.push(id);
                continue;
            }
            scheduler.running = id;
            scheduler.switches += 1;
            let step = (self.now.as_micros() as u64) << 16 | id.0 as u64;
            scheduler.digest = crate::Chance::of(scheduler.digest, step).any();
            return thread.turn;
        }
    }

    fn ring(&mut self, alarm: Alarm) {
        match alarm {
            Alarm::Wake(thread) => {
                self.scheduler.stop_waiting(thread);
                self.scheduler.threads[thread.0].has_timed_out = true;
                self.scheduler.runnable.push(thread);
            }
            Alarm::Transmit(socket) => self.transmit(socket),
        }
    }
}

impl Call {
    /// Blocks until one of `conditions` is signalled, and returns true; or until `deadline`.
    pub(crate) fn wait(&mut self, conditions: &[Condition], deadline: Option<Duration>) -> bool {
        let (now, scheduler) = (self.now, &mut self.scheduler);
        let id = scheduler.running;
        if deadline != Some(now) {
            scheduler.threads[id.0].clock_reads = 0;
        }
        for condition in conditions {
            scheduler.waiting.entry(*condition).or_default().push(id);
        }
        let timeout = deadline.map(|at| scheduler.set_timer(at, Alarm::Wake(id)));
        let thread = &mut scheduler.threads[id.0];
        thread.conditions.extend(conditions);
        (thread.timeout, thread.has_timed_out) = (timeout, false);
        self.switch();
        !self.scheduler.threads[id.0].has_timed_out
    }

    /// Lets time pass for a thread that reads the clock again and again, as any busy runtime does.
    /// It may be waiting for another thread, or for a timer.
    pub(crate) fn preempt_if_spinning(&mut self) {
        let id = self.scheduler.running;
        let reads = &mut self.scheduler.threads[id.0].clock_reads;
        *reads += 1;
        if *reads == SPIN_CLOCK_READS {
            self.sleep(SPIN_TIME);
        }
    }

    pub(crate) fn sleep(&mut self, duration: Duration) {
        let deadline = self.now.saturating_add(duration);
        self.wait(&[], Some(deadline));
    }
}
