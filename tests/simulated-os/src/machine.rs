//! Machines: each has an address, a clock and processes.

use std::{net::Ipv4Addr, time::Duration};

use crate::{
    EPOCH, Exit, Process,
    kernel::{Call, Kernel},
};

/// Simulated machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Machine(pub(crate) usize);

pub(crate) struct MachineState {
    pub address: Ipv4Addr,
    pub is_on: bool,
    pub is_paused: bool,
    clock_error_ms: i64,
}

impl MachineState {
    pub fn new(address: Ipv4Addr) -> MachineState {
        MachineState { address, is_on: true, is_paused: false, clock_error_ms: 0 }
    }
}

impl Machine {
    /// Adds a machine that is switched on.
    pub fn new(address: Ipv4Addr) -> Machine {
        let mut call = Call::of_simulation();
        call.machines.push(MachineState::new(address));
        Machine(call.machines.len() - 1)
    }

    /// Machine of the calling thread.
    pub fn current() -> Machine {
        Call::of_simulation().machine()
    }

    /// Cuts the power: the processes end, and their peers are told nothing. The next process switches
    /// the machine on again. See also [`Disk::lose_unsynced_writes`](crate::Disk::lose_unsynced_writes).
    pub fn power_off(self) {
        let mut call = Call::of_simulation();
        for index in 0..call.processes.len() {
            if call.processes[index].machine == self {
                call.end_process(Process(index), Exit::Killed);
            }
        }
        call.forget_connections(self);
        let state = &mut call.machines[self.0];
        (state.is_on, state.is_paused) = (false, false);
    }

    /// Stops or continues all processes, as SIGSTOP and SIGCONT do. Their clocks go on.
    pub fn set_paused(self, is_paused: bool) {
        let mut call = Call::of_simulation();
        call.machines[self.0].is_paused = is_paused;
        call.scheduler.resume();
    }

    /// Sets the time of day so that it is ahead by this much.
    pub fn set_clock_error(self, milliseconds: i64) {
        Call::of_simulation().machines[self.0].clock_error_ms = milliseconds;
    }
}

impl Kernel {
    /// Time since 1970 on the running thread's machine.
    pub(crate) fn time_of_day(&self) -> Duration {
        let error_ms = self.machines[self.machine().0].clock_error_ms;
        let error = Duration::from_millis(error_ms.unsigned_abs());
        if error_ms < 0 {
            (EPOCH + self.now).saturating_sub(error)
        } else {
            EPOCH + self.now + error
        }
    }
}
