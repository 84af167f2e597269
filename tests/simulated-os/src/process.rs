//! Processes: groups of threads that own descriptors, and end together.
//!
//! They share the real process's memory. The threads of an ended process are never scheduled again,
//! so no destructor runs, as after SIGKILL.

use std::{sync::Arc, time::Duration};

use crate::{
    Machine,
    kernel::{Call, Kernel},
    scheduler::{Condition, ThreadId},
};

/// Stack of a process's first thread, as under Linux.
const MAIN_STACK_BYTES: usize = 8 << 20;

/// Simulated process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process(pub(crate) usize);

/// Way in which a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Its main function returned this status, or 101 after a panic.
    Status(u8),
    /// It has aborted or killed itself.
    Aborted,
    /// It was killed from outside, or its machine lost power.
    Killed,
}

pub(crate) struct ProcessState {
    pub name: String,
    pub machine: Machine,
    pub thread_hook: Option<Arc<dyn Fn() + Send + Sync>>,
    /// Standard output and standard error.
    output: [Vec<u8>; 2],
    /// Process to which the next thread that this one creates belongs.
    pub starting: Option<Process>,
    /// Thread whose end ends the process, with the status.
    pub exiting: Option<(ThreadId, u8)>,
    exit: Option<Exit>,
}

impl ProcessState {
    pub fn new(name: &str, machine: Machine) -> ProcessState {
        ProcessState {
            name: name.to_owned(),
            machine,
            thread_hook: None,
            output: Default::default(),
            starting: None,
            exiting: None,
            exit: None,
        }
    }
}

impl Process {
    /// Starts a process, which ends when `main` returns.
    pub fn spawn(
        machine: Machine,
        name: &str,
        main: impl FnOnce() -> u8 + Send + 'static,
    ) -> Process {
        let mut call = Call::of_simulation();
        call.machines[machine.0].is_on = true;
        let (parent, process) = (call.process(), Process(call.processes.len()));
        call.processes.push(ProcessState::new(name, machine));
        call.processes[parent.0].starting = Some(process);
        drop(call);
        let thread = std::thread::Builder::new().stack_size(MAIN_STACK_BYTES).spawn(move || {
            let status = std::panic::catch_unwind(std::panic::AssertUnwindSafe(main));
            let mut call = Call::of_simulation();
            call.processes[process.0].exiting =
                Some((call.scheduler.running(), status.unwrap_or(101)));
        });
        thread.expect("the real system has room for a thread");
        process
    }

    /// Process of the calling thread.
    pub fn current() -> Process {
        Call::of_simulation().process()
    }

    /// Calls `hook` now, and at the start of each later thread of the current process.
    pub fn on_each_thread(hook: impl Fn() + Send + Sync + 'static) {
        hook();
        let mut call = Call::of_simulation();
        let process = call.process();
        call.processes[process.0].thread_hook = Some(Arc::new(hook));
    }

    /// Process ID. It is above Linux's `PID_MAX_LIMIT`, so no real process has it.
    pub fn id(self) -> u32 {
        (1 << 23) + self.0 as u32
    }

    /// Kills another process.
    pub fn kill(self) {
        Call::of_simulation().end_process(self, Exit::Killed);
    }

    /// Returns `None` while the process is running.
    pub fn exit(self) -> Option<Exit> {
        Call::of_simulation().processes[self.0].exit
    }

    /// Waits for the end; `None` after the timeout.
    pub fn wait(self, timeout: Duration) -> Option<Exit> {
        let mut call = Call::of_simulation();
        if call.processes[self.0].exit.is_none() {
            let deadline = call.now + timeout;
            call.wait(&[Condition::ProcessEnd(self)], Some(deadline));
        }
        call.processes[self.0].exit
    }

    /// Returns what the process has written to standard output and to standard error.
    pub fn output(self) -> [String; 2] {
        let call = Call::of_simulation();
        call.processes[self.0].output.each_ref().map(|bytes| String::from_utf8_lossy(bytes).into())
    }
}

impl Kernel {
    /// Adds to a process's standard output (0) or standard error (1), and logs the lines that it ends.
    pub(crate) fn print(&mut self, process: Process, stream: usize, data: &[u8]) {
        let output = &mut self.processes[process.0].output[stream];
        let lines_end =
            |text: &[u8]| text.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let start = lines_end(output);
        output.extend_from_slice(data);
        let lines = String::from_utf8_lossy(&output[start..lines_end(output)]).into_owned();
        self.log(&lines);
    }

    pub(crate) fn end_process(&mut self, process: Process, exit: Exit) {
        if self.processes[process.0].exit.is_some() {
            return;
        }
        self.processes[process.0].exit = Some(exit);
        self.scheduler.end_threads_of(process);
        self.close_descriptors_of(process);
        self.disks.close_files_of(process);
        self.scheduler.wake_all(Condition::ProcessEnd(process));
    }

    /// Ends the running thread, and its process if it is the main thread.
    pub(crate) fn end_running_thread(&mut self) {
        let (thread, process) = (self.scheduler.running(), self.process());
        self.scheduler.end_thread(thread);
        if let Some((main, status)) = self.processes[process.0].exiting
            && main == thread
        {
            self.end_process(process, Exit::Status(status));
        }
    }
}
