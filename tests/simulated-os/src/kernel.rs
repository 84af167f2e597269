//! State of a simulation, and a thread's access to it.

use std::{
    cell::Cell,
    ffi::c_int,
    net::Ipv4Addr,
    ops::{Deref, DerefMut},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::{
    Chance, Machine, Process, calls,
    descriptor::Descriptors,
    disk::Disks,
    machine::MachineState,
    network::Network,
    process::ProcessState,
    scheduler::{Scheduler, ThreadId, Turn},
};

/// Result of a system call: its value, or `errno`.
pub(crate) type Outcome<T> = Result<T, c_int>;

thread_local! {
    /// Simulation of this thread. It is unset during a [`Call`], so that the kernel's own calls reach
    /// the real system.
    static SIMULATION: Cell<Option<&'static Mutex<Kernel>>> = const { Cell::new(None) };
}

/// State of all machines.
pub(crate) struct Kernel {
    /// Time since the start.
    pub now: Duration,
    pub chance: Chance,
    pub scheduler: Scheduler,
    pub machines: Vec<MachineState>,
    pub processes: Vec<ProcessState>,
    pub descriptors: Descriptors,
    pub network: Network,
    pub disks: Disks,
}

impl Kernel {
    /// Starts a simulation whose only thread is the calling one.
    pub fn boot(seed: u64, address: Ipv4Addr) {
        let mut kernel = Kernel {
            now: Duration::ZERO,
            chance: Chance::of(seed, 0),
            scheduler: Scheduler::default(),
            machines: vec![MachineState::new(address)],
            processes: vec![ProcessState::new("simulation", Machine(0))],
            descriptors: Descriptors::default(),
            network: Network::default(),
            disks: Disks::default(),
        };
        kernel.scheduler.adopt_first_thread();
        SIMULATION.set(Some(Box::leak(Box::new(Mutex::new(kernel)))));
    }

    /// Process of the running thread.
    pub fn process(&self) -> Process {
        self.scheduler.running_process()
    }

    /// Machine of the running thread.
    pub fn machine(&self) -> Machine {
        self.processes[self.process().0].machine
    }

    /// Writes lines to the real standard error.
    pub fn log(&self, text: &str) {
        let (seconds, name) = (self.now.as_secs_f64(), &self.processes[self.process().0].name);
        let lines = text.lines().map(|line| format!("{seconds:9.3} {name}: {line}\n"));
        calls::real_write_error(&String::from_iter(lines));
    }
}

/// Ends the calling thread's part in the simulation, without letting another thread run.
pub(crate) fn leave() {
    SIMULATION.set(None);
}

/// The running thread's exclusive access to the kernel.
pub(crate) struct Call {
    simulation: &'static Mutex<Kernel>,
    /// `None` only while the thread is blocked.
    kernel: Option<MutexGuard<'static, Kernel>>,
}

/// Thread that has been created, and has not run yet.
pub(crate) struct NewThread {
    simulation: &'static Mutex<Kernel>,
    turn: &'static Turn,
}

impl Call {
    /// Returns `None` outside a simulation, and within another call.
    pub fn enter() -> Option<Call> {
        Some(Call::lock(SIMULATION.take()?))
    }

    /// Like [`Call::enter`], for functions that have a meaning only in a simulation.
    pub fn of_simulation() -> Call {
        Call::enter().expect("the caller runs in a simulation")
    }

    fn lock(simulation: &'static Mutex<Kernel>) -> Call {
        let kernel = simulation.lock().unwrap_or_else(PoisonError::into_inner);
        Call { simulation, kernel: Some(kernel) }
    }

    /// Lets the scheduler choose a thread, and returns when it chooses this one.
    pub fn switch(&mut self) {
        let own = self.scheduler.running_turn();
        let next = self.choose_thread();
        if std::ptr::eq(own, next) {
            return;
        }
        self.kernel = None;
        next.give();
        own.wait();
        self.kernel = Some(self.simulation.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Like [`Call::switch`], for a thread that is ending.
    pub fn switch_and_leave(mut self) {
        let next = self.choose_thread();
        drop(self);
        leave();
        next.give();
    }

    /// Adds a thread to `process`. A real thread must then call [`NewThread::begin`].
    pub fn add_thread(&mut self, process: Process) -> (ThreadId, NewThread) {
        let (id, turn) = self.scheduler.add_thread(process);
        (id, NewThread { simulation: self.simulation, turn })
    }
}

impl NewThread {
    /// Waits for the thread's first turn, and runs its process's hook.
    pub fn begin(self) {
        self.turn.wait();
        let call = Call::lock(self.simulation);
        let hook = call.processes[call.process().0].thread_hook.clone();
        drop(call);
        hook.inspect(|hook| hook());
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.kernel = None;
        SIMULATION.set(Some(self.simulation));
    }
}

impl Deref for Call {
    type Target = Kernel;

    fn deref(&self) -> &Kernel {
        self.kernel.as_ref().expect("the thread is running")
    }
}

impl DerefMut for Call {
    fn deref_mut(&mut self) -> &mut Kernel {
        self.kernel.as_mut().expect("the thread is running")
    }
}
