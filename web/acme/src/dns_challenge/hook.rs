//! Runs `acme.dns_hook`, without a shell.

use std::{
    fmt::Display,
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::{
    fs::{Access, access},
    process::{Pid, Signal, kill_process_group},
};
use tokio::{
    io::AsyncReadExt,
    process::{Child, ChildStderr, Command},
    time::timeout,
};

/// Number of bytes at the end of the error output that are reported.
const OUTPUT_LEN_MAX: usize = 400;

/// Time to wait for the rest of the output, whose pipe a background process may keep open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);

/// Checks that this process may execute `program`.
pub(super) fn check(program: &str) -> Result<(), String> {
    access(program, Access::EXEC_OK).map_err(|error| cannot_run(program, error))
}

/// Runs `command` with further arguments, and fails unless it exits with status 0 within `limit`.
pub(super) async fn run(
    command: &[String],
    arguments: &[&str],
    limit: Duration,
) -> Result<(), String> {
    let (program, fixed) = command.split_first().ok_or("acme.dns_hook is not set")?;
    let child = Command::new(program)
        .args(fixed)
        .args(arguments)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn();
    let mut group = ProcessGroup(child.map_err(|error| cannot_run(program, error))?);
    let mut output = Vec::new();
    let ended = timeout(limit, wait(&mut group.0, &mut output)).await;
    let failure = match ended {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("{program} failed ({status})"),
        Ok(Err(error)) => cannot_run(program, error),
        Err(_) => format!("{program} exceeded acme.dns_hook_timeout, and was killed"),
    };
    let output = String::from_utf8_lossy(&output).replace(char::is_control, " ");
    match output.trim() {
        "" => Err(failure),
        output => Err(format!("{failure}: {output}")),
    }
}

async fn wait(child: &mut Child, output: &mut Vec<u8>) -> io::Result<ExitStatus> {
    let reading = read_tail(child.stderr.take(), output);
    tokio::pin!(reading);
    tokio::select! {
        () = &mut reading => child.wait().await,
        status = child.wait() => {
            let _ = timeout(OUTPUT_TIMEOUT, reading).await;
            status
        }
    }
}

async fn read_tail(pipe: Option<ChildStderr>, tail: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else {
        return;
    };
    let mut buffer = vec![0_u8; 4_096];
    while let Ok(len @ 1..) = pipe.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..len]);
        let excess = tail.len().saturating_sub(OUTPUT_LEN_MAX);
        tail.drain(..excess);
    }
}

fn cannot_run(program: &str, error: impl Display) -> String {
    format!(
        "cannot run {program}: {error}; the server's user must be able to execute it, and systemd \
         hides /home, /root and /tmp from the server"
    )
}

/// Kills an unfinished hook with its children: at the timeout, or when the lease is lost.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A child that has been waited for has no ID, so a reused one is never signalled.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(leader) = id.and_then(Pid::from_raw) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> [String; 4] {
        ["/bin/sh", "-c", script, "hook"].map(str::to_owned)
    }

    #[tokio::test]
    async fn hook_gets_literal_arguments_and_its_failure_is_quoted() {
        assert_eq!(run(&shell("true"), &[], MINUTE).await, Ok(()));
        let noisy = shell("seq 20000 >&2; echo \"$1\" >&2; exit 3");
        let error = run(&noisy, &["$HOME; *"], MINUTE).await.unwrap_err();
        assert!(error.contains("exit status: 3") && error.len() < 500, "{error}");
        assert!(error.ends_with("20000 $HOME; *"), "{error}");
        assert!(check("/bin/sh").is_ok() && check("/nonexistent/hook").is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_hook_times_out() {
        let error = run(&shell("sleep 600"), &[], MINUTE).await.unwrap_err();
        assert!(error.contains("dns_hook_timeout"), "{error}");
    }
}
