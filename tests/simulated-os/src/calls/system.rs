//! Clocks, random numbers, the end of a process, and facts about the machine.

use std::{
    ffi::{c_char, c_int, c_uint, c_void},
    time::Duration,
};

use libc::{clockid_t, cpu_set_t, pid_t, rlimit64, ssize_t, timespec};

use crate::{Exit, kernel::Call};

/// Monotonic time at the start. Programs subtract from it.
pub(super) const UPTIME_AT_START: Duration = Duration::from_secs(1_000_000);

/// Memory of each machine.
const MEMORY_BYTES: u64 = 4 << 30;

define! {
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let mut call = Call::enter()?;
        if clock == libc::CLOCK_MONOTONIC {
            call.preempt_if_spinning();
        }
        let value = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => call.time_of_day(),
            libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => Duration::ZERO,
            _ => UPTIME_AT_START + call.now,
        };
        ((*time).tv_sec, (*time).tv_nsec) = (value.as_secs() as i64, value.subsec_nanos().into());
        Some(Ok(0))
    }

    fn getrandom(buffer: *mut c_void, len: usize, _flags: c_uint) -> ssize_t {
        let mut call = Call::enter().filter(|_| len > 0)?;
        call.chance.fill(std::slice::from_raw_parts_mut(buffer.cast(), len));
        Some(Ok(len as ssize_t))
    }

    fn getpid() -> pid_t {
        Some(Ok(Call::enter()?.process().id() as pid_t))
    }

    fn kill(process: pid_t, _signal: c_int) -> c_int {
        let call = Call::enter()?;
        if process == call.process().id() as pid_t {
            end_own_process(call);
        }
        Some(Err(libc::ESRCH))
    }

    fn sched_getaffinity(_process: pid_t, len: usize, set: *mut cpu_set_t) -> c_int {
        Call::enter()?;
        set.cast::<u8>().write_bytes(0, len);
        libc::CPU_SET(0, &mut *set);
        Some(Ok(0))
    }

    fn sysinfo(info: *mut libc::sysinfo) -> c_int {
        Call::enter()?;
        info.write_bytes(0, 1);
        ((*info).totalram, (*info).mem_unit) = (MEMORY_BYTES, 1);
        Some(Ok(0))
    }

    fn getrlimit64(resource: c_uint, limit: *mut rlimit64) -> c_int {
        Call::enter().filter(|_| resource == libc::RLIMIT_NOFILE)?;
        *limit = rlimit64 { rlim_cur: 1 << 30, rlim_max: 1 << 30 };
        Some(Ok(0))
    }

    fn nice(_increment: c_int) -> c_int {
        Call::enter().map(|_| Ok(0))
    }

    fn getaddrinfo(_name: *const c_char, _service: *const c_char, _hints: *const c_void, _result: *mut c_void) -> c_int {
        Call::enter().map(|_| Ok(libc::EAI_NONAME))
    }

    fn getifaddrs(_result: *mut c_void) -> c_int {
        Call::enter().map(|_| Err(libc::ENOSYS))
    }

    fn getpwuid_r(_user: libc::uid_t, _entry: *mut libc::passwd, _buffer: *mut c_char, _len: usize, found: *mut *mut libc::passwd) -> c_int {
        Call::enter()?;
        *found = std::ptr::null_mut();
        Some(Ok(0))
    }

    fn uname(names: *mut libc::utsname) -> c_int {
        Call::enter()?;
        names.write_bytes(0, 1);
        (*names).nodename.as_mut_ptr().copy_from(c"machine".as_ptr(), c"machine".count_bytes());
        Some(Ok(0))
    }

    // A real child process would have the real network.
    fn posix_spawnp(_id: *mut pid_t, _file: *const c_char, _actions: *const c_void, _attributes: *const c_void, _arguments: *const c_void, _environment: *const c_void) -> c_int {
        Call::enter().map(|_| Ok(libc::ENOSYS))
    }

    fn fork() -> pid_t {
        Call::enter().map(|_| Err(libc::ENOSYS))
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn abort() -> ! {
    match Call::enter() {
        Some(call) if call.process().0 > 0 => end_own_process(call),
        _ => real!(abort: unsafe extern "C" fn() -> !)(),
    }
}

fn end_own_process(mut call: Call) -> ! {
    let process = call.process();
    call.end_process(process, Exit::Aborted);
    call.switch();
    unreachable!("an ended thread is never chosen");
}
