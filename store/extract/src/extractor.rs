//! The server's side: runs one child at a time, and decides whose fault a failure is.

use std::{
    io,
    os::unix::process::ExitStatusExt,
    process::{Output, Stdio},
    sync::Arc,
    time::Duration,
};

use rustix::process::Signal;
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    sync::Mutex,
    time::{Instant, timeout_at},
};

use crate::{
    DOCUMENT_BYTES_MAX, Extraction, TEXT_BYTES_MAX,
    child::{READY, SUBCOMMAND},
    output::STEP_MARK,
};

/// The running program, even after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";
const CPU_SECONDS_MAX: u64 = 20;
/// Ends a child that is stopped or starved. A slow document reaches the CPU limit instead.
const TIMEOUT: Duration = Duration::from_secs(120);
const STDERR_BYTES_MAX: usize = 1024;
/// Number of members of one container that may kill a child before the rest is given up.
const RESUMPTIONS_MAX: usize = 3;
/// CPU time for the remaining members if one has used up the container's.
const RESUMED_CPU_SECONDS_MIN: u64 = 2;

/// Result of one child and, if it died in a step, the number of that step, from 1.
type Outcome = (Extraction, Option<usize>);

/// Runner of child processes. An extractor and its clones run one child at a time.
#[derive(Clone, Debug, Default)]
pub struct Extractor {
    turn: Arc<Mutex<()>>,
}

/// Failure that is not the document's fault. Retry later.
#[derive(Debug, Error)]
#[error("cannot extract text from attachments: {0}")]
pub struct ExtractorError(String);

impl Extractor {
    /// Creates an extractor. It starts no process yet.
    pub fn new() -> Extractor {
        Extractor::default()
    }

    /// Extracts the text of `document`. Dropping the future kills the child.
    ///
    /// # Errors
    /// The child could not start, was killed by someone else, or timed out.
    pub async fn extract(&self, document: &[u8]) -> Result<Extraction, ExtractorError> {
        if document.len() > DOCUMENT_BYTES_MAX {
            return Ok(Extraction::Unreadable("too large".to_owned()));
        }
        let command = |cpu_seconds: u64, skipped_steps: usize| {
            let mut command = Command::new(PROGRAM);
            command.arg0("mailrook").arg(SUBCOMMAND).args([
                document.len().to_string(),
                mailrook_budget::sizing::extraction_bytes().to_string(),
                cpu_seconds.to_string(),
                skipped_steps.to_string(),
            ]);
            command
        };
        self.run_and_resume(command, document).await
    }

    /// Runs a child. If a member of a container kills it, another one reads the remaining members.
    async fn run_and_resume(
        &self,
        command: impl Fn(u64, usize) -> Command,
        document: &[u8],
    ) -> Result<Extraction, ExtractorError> {
        let start = Instant::now();
        let (mut all, mut fatal_step) = self.run(command(CPU_SECONDS_MAX, 0), document).await?;
        for _ in 0..RESUMPTIONS_MAX {
            let Some(skipped_steps) = fatal_step else { break };
            let seconds_left = CPU_SECONDS_MAX.saturating_sub(start.elapsed().as_secs());
            let command = command(seconds_left.max(RESUMED_CPU_SECONDS_MIN), skipped_steps);
            // All children share one timeout, and a failure keeps the text that was read.
            let resumed = timeout_at(start + TIMEOUT, self.run(command, document));
            let Ok(Ok((more, step))) = resumed.await else { break };
            fatal_step = step;
            match (&mut all, more) {
                (Extraction::Text(text), Extraction::Text(more)) => {
                    text.push_str(&more[..more.floor_char_boundary(TEXT_BYTES_MAX - text.len())]);
                }
                (Extraction::Unreadable(_), more) => all = more,
                (Extraction::Text(_), Extraction::Unreadable(_)) => {}
            }
        }
        Ok(all)
    }

    async fn run(&self, mut command: Command, document: &[u8]) -> Result<Outcome, ExtractorError> {
        let _turn = self.turn.lock().await;
        let mut child = command
            .env_clear()
            // The child is this program, so it needs the same shared libraries.
            .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| ExtractorError(format!("cannot start {PROGRAM}: {error}")))?;
        let cause = match tokio::time::timeout(TIMEOUT, communicate(&mut child, document)).await {
            Ok(Ok(output)) => return classify(&output),
            Ok(Err(error)) => format!("cannot read from the child process: {error}"),
            Err(_) => format!("the child process timed out after {TIMEOUT:?}"),
        };
        let _ = child.kill().await;
        Err(ExtractorError(cause))
    }
}

async fn communicate(child: &mut Child, document: &[u8]) -> io::Result<Output> {
    if let Some(mut stdin) = child.stdin.take() {
        // The exit status explains a broken pipe.
        let _ = stdin.write_all(document).await;
    }
    let (stdout, stderr) = tokio::try_join!(
        read_and_close(child.stdout.take(), READY.len() + TEXT_BYTES_MAX),
        read_and_close(child.stderr.take(), STDERR_BYTES_MAX),
    )?;
    let status = child.wait().await?;
    Ok(Output { status, stdout, stderr })
}

async fn read_and_close(pipe: Option<impl AsyncRead + Unpin>, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(limit as u64).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

fn classify(Output { status, stdout, stderr }: &Output) -> Result<Outcome, ExtractorError> {
    let stderr = String::from_utf8_lossy(stderr);
    // The first line of a panic has its location; later ones may quote the document.
    let complaint = stderr.trim().lines().next().unwrap_or("no error message");
    let failed = || ExtractorError(format!("the child process ended with {status}: {complaint}"));
    let text = stdout.strip_prefix(READY).ok_or_else(failed)?;
    let failure = match status.signal().map(Signal::from_named_raw) {
        None => (!status.success()).then_some(complaint),
        Some(Some(Signal::XCPU)) => Some("time limit exceeded"),
        Some(Some(Signal::ABORT | Signal::SEGV)) => Some("memory limit exceeded"),
        Some(_) => return Err(failed()),
    };
    let steps = memchr::memchr_iter(STEP_MARK, text).count();
    Ok((Extraction::new(text, failure), failure.and((steps > 0).then_some(steps))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("ulimit -c 0; {script}")]);
        command
    }

    #[tokio::test]
    async fn only_failures_caused_by_the_document_are_final() {
        let text = |text: &str| Some(Extraction::Text(text.to_owned()));
        let unreadable = |reason: &str| Some(Extraction::Unreadable(reason.to_owned()));
        let extractor = Extractor::new();
        for (script, expected) in [
            ("echo ready; cat", text("document")),
            ("echo ready$HOME$CARGO_PKG_NAME", text("")),
            ("echo ready; printf 'a\\303'; kill -ABRT $$", text("a")),
            ("echo ready; echo damaged >&2; exit 1", unreadable("damaged")),
            ("echo ready; kill -XCPU $$", unreadable("time limit exceeded")),
            ("echo ready; kill -SEGV $$", unreadable("memory limit exceeded")),
            ("echo ready; yes; exit", text(&"y\n".repeat(TEXT_BYTES_MAX / 2))),
            ("echo ready; echo a; kill -KILL $$", None),
            ("echo ready; kill -TERM $$", None),
            ("kill -ABRT $$", None),
            ("exit 127", None),
            ("exit 0", None),
        ] {
            let result = extractor.run(shell(script), b"document").await;
            assert!(result.ok().map(|outcome| outcome.0) == expected, "{script}");
        }
        assert!(extractor.run(Command::new("/"), b"").await.is_err());
        let large = extractor.extract(&vec![0; DOCUMENT_BYTES_MAX + 1]).await;
        assert_eq!(large.ok(), unreadable("too large"));
    }

    #[tokio::test]
    async fn member_that_kills_the_child_is_skipped() {
        let command = |_: u64, skipped_steps: usize| match skipped_steps {
            0 => shell(r"printf 'ready\n\0first\n\0'; kill -ABRT $$"),
            2 => shell(r"printf 'ready\n\0\0\0'; kill -XCPU $$"),
            3 => shell(r"printf 'ready\n\0\0\0\0last\n'"),
            _ => shell("exit 1"),
        };
        let extractor = Extractor::new();
        let result = extractor.run_and_resume(command, b"").await.unwrap();
        assert_eq!(result, Extraction::Text("first\nlast\n".to_owned()));

        let failing_later = |cpu_seconds, skipped_steps| match skipped_steps {
            0 => command(cpu_seconds, 0),
            _ => shell("exit 127"),
        };
        let result = extractor.run_and_resume(failing_later, b"").await.unwrap();
        assert_eq!(result, Extraction::Text("first\n".to_owned()));

        let always_dying = |_, _| shell(r"printf 'ready\n\0a\n'; exit 101");
        let result = extractor.run_and_resume(always_dying, b"").await.unwrap();
        assert_eq!(result, Extraction::Text("a\n".repeat(1 + RESUMPTIONS_MAX)));
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_children_time_out_one_after_another() {
        let (extractor, start) = (Extractor::new(), Instant::now());
        let tasks = [extractor.clone(), extractor].map(|extractor| {
            tokio::spawn(async move { extractor.run(shell("kill -STOP $$"), b"").await })
        });
        for task in tasks {
            let error = task.await.unwrap().unwrap_err().to_string();
            assert!(error.ends_with("timed out after 120s"), "{error}");
        }
        assert!(start.elapsed() >= 2 * TIMEOUT);
    }
}
