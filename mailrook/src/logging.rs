//! Logging to standard error, as text or JSON. Each line of a session carries the session ID, which
//! `mailrook_net` puts into its span. Passwords are never logged: the types that hold them print as
//! `…`.

mod queue;

use std::{
    fmt,
    fs::File,
    io::{self, IsTerminal},
    os::{fd::AsFd, unix::fs::MetadataExt},
    sync::OnceLock,
    time::Duration,
};

use mailrook_config::{LogFormat, LogLevel};
use mailrook_health::RecentErrors;
use mailrook_types::ProcessLocal;
use tracing::{Dispatch, Event, Level, Subscriber};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::ParseError,
    fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter, format::Writer},
    layer::SubscriberExt,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt,
};

use self::queue::{DroppedLines, LogQueue};

/// Handle of the active logger.
#[derive(Clone)]
pub struct LogHandle {
    filter: reload::Handle<EnvFilter, Registry>,
    /// Recently logged errors.
    pub errors: RecentErrors,
}

/// Environment variable that overrides the level, in `tracing`'s syntax:
/// `MAILROOK_LOG=debug,mailrook_smtp_server=trace`.
const VARIABLE: &str = "MAILROOK_LOG";

/// Environment variable in which systemd identifies the stream connected to the journal
/// (systemd.exec(5)).
const JOURNAL_VARIABLE: &str = "JOURNAL_STREAM";

/// Log filter that silences libraries that dump their internal state, or call a torn write
/// "Corruption"; Mailrook's own code logs the relevant events.
const DUMPING: &str =
    "openraft=off,hickory_net=off,hickory_proto=off,raft_engine::file_pipe_log::pipe_builder=error";

/// Timeout for writing the queued lines at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Queue for standard error, unless that is a regular file.
static QUEUE: ProcessLocal<OnceLock<LogQueue>> = ProcessLocal::new(OnceLock::new);

/// Initializes logging for this process. Can be called only once.
pub fn start(level: LogLevel, format: LogFormat) -> Result<LogHandle, String> {
    let (logger, handle) = logger(level, format)?;
    logger.try_init().map_err(|error| format!("cannot initialize logging: {error}"))?;
    Ok(handle)
}

/// Builds the logger of a process, without installing it.
pub fn logger(level: LogLevel, format: LogFormat) -> Result<(Dispatch, LogHandle), String> {
    let filter = filter(level).map_err(|error| format!("{VARIABLE}: {error}"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let destination = LogDestination::of_standard_error();
    let queue = start_queue().map_err(|error| format!("cannot initialize logging: {error}"))?;
    let lines = match queue {
        Some(queue) => lines(format, destination, QUEUE.get_or_init(|| queue).clone()),
        None => lines(format, destination, io::stderr),
    };
    let errors = RecentErrors::default();
    let logger = tracing_subscriber::registry().with(filter).with(lines).with(errors.clone());
    Ok((logger.into(), LogHandle { filter: handle, errors }))
}

/// Writes the queued lines, with a timeout. Must be called before the process exits.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// Returns the lines that were lost because standard error was not read.
pub fn dropped_lines() -> DroppedLines {
    QUEUE.get().map(LogQueue::dropped).unwrap_or_default()
}

impl LogHandle {
    /// Changes the log level at run time.
    pub fn set_level(&self, level: LogLevel) -> Result<(), String> {
        let filter = filter(level).map_err(|error| error.to_string())?;
        self.filter.reload(filter).map_err(|error| error.to_string())
    }
}

/// Starts a queue for standard error, unless that is a regular file. No reader can stall a file,
/// and direct writes keep it complete even if the process is killed.
fn start_queue() -> io::Result<Option<LogQueue>> {
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    if stderr.metadata()?.is_file() {
        return Ok(None);
    }
    LogQueue::start(stderr).map(Some)
}

/// Builds the filter for a log level. Third-party libraries' lines mean little to an operator, so
/// they must be enabled explicitly.
fn filter(level: LogLevel) -> Result<EnvFilter, ParseError> {
    if let Ok(text) = std::env::var(VARIABLE) {
        return EnvFilter::try_new(text);
    }
    EnvFilter::try_new(directives(level))
}

fn directives(level: LogLevel) -> String {
    match level {
        LogLevel::Error => format!("error,{DUMPING}"),
        LogLevel::Warn => format!("warn,{DUMPING}"),
        LogLevel::Info => {
            format!("info,{DUMPING},raft_engine=warn,hyper=warn,axum=warn,rustls=warn,object_store=warn")
        }
        LogLevel::Debug => "debug,openraft=info,hickory_net=info,hickory_proto=info,raft_engine=info,hyper=info,h2=info,rustls=info"
            .to_owned(),
        // DNS queries contain the keys of blocklists.
        LogLevel::Trace => "trace,hickory_net=info,hickory_proto=info".to_owned(),
    }
}

/// Destination of standard error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogDestination {
    /// Terminal, with colours.
    Terminal,
    /// systemd's journal.
    Journal,
    /// A file, or another program.
    Other,
}

impl LogDestination {
    fn of_standard_error() -> LogDestination {
        let stderr = io::stderr();
        if stderr.is_terminal() && std::env::var_os("NO_COLOR").is_none() {
            return LogDestination::Terminal;
        }
        // The variable may be inherited from a service that redirected this process's output.
        let file = stderr.as_fd().try_clone_to_owned().map(File::from);
        let metadata = file.and_then(|file| file.metadata());
        let stream = metadata.map(|file| format!("{}:{}", file.dev(), file.ino()));
        match (std::env::var(JOURNAL_VARIABLE), stream) {
            (Ok(journal), Ok(stream)) if journal == stream => LogDestination::Journal,
            _ => LogDestination::Other,
        }
    }
}

/// Builds the `tracing` layer that writes each event as a log line.
fn lines<S, W>(
    format: LogFormat,
    destination: LogDestination,
    writer: W,
) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_ansi(destination == LogDestination::Terminal)
        .with_target(false);
    let is_journal = destination == LogDestination::Journal;
    match format {
        // The journal records the time itself.
        LogFormat::Text if is_journal => {
            layer.without_time().map_event_format(JournalFormat).boxed()
        }
        LogFormat::Text => layer.boxed(),
        LogFormat::Json => {
            let layer = layer.with_target(true).json().flatten_event(true).with_span_list(false);
            match is_journal {
                true => layer.map_event_format(JournalFormat).boxed(),
                false => layer.boxed(),
            }
        }
    }
}

/// Format that prefixes each line with its syslog priority for the journal (sd-daemon(3)).
struct JournalFormat<F>(F);

impl<S, N, F> FormatEvent<S, N> for JournalFormat<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let priority = match *event.metadata().level() {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            Level::DEBUG | Level::TRACE => 7,
        };
        let mut text = String::new();
        self.0.format_event(context, Writer::new(&mut text), event)?;
        for line in text.lines() {
            writeln!(writer, "<{priority}>{}", line.trim_start())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    const LEVELS: [LogLevel; 5] =
        [LogLevel::Error, LogLevel::Warn, LogLevel::Info, LogLevel::Debug, LogLevel::Trace];

    /// Returns the lines that `write` logs in this format.
    fn written(
        format: LogFormat,
        destination: LogDestination,
        level: LogLevel,
        log: impl FnOnce(),
    ) -> String {
        let file = Arc::new(Mutex::default());
        let filter = EnvFilter::try_new(directives(level)).unwrap();
        let writer = Arc::clone(&file);
        let subscriber = tracing_subscriber::registry().with(filter).with(lines(
            format,
            destination,
            move || Shared(Arc::clone(&writer)),
        ));
        tracing::subscriber::with_default(subscriber, log);
        String::from_utf8(file.lock().unwrap().clone()).unwrap()
    }

    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn every_level_is_a_filter() {
        for level in LEVELS {
            assert!(EnvFilter::try_new(directives(level)).is_ok(), "{level:?}");
        }
    }

    #[test]
    fn libraries_do_not_show_their_inner_values() {
        for level in &LEVELS[..3] {
            let said = written(LogFormat::Text, LogDestination::Journal, *level, || {
                tracing::error!(target: "openraft::core", "Inner(..)");
                tracing::error!(target: "hickory_net::dnssec", "response: Message(..)");
                tracing::warn!(target: "raft_engine::file_pipe_log::pipe_builder", "Corruption");
                tracing::error!("the disk is full");
            });
            assert_eq!(said, "<3>ERROR the disk is full\n", "{level:?}");
        }
    }

    #[test]
    fn the_journal_gets_priorities_and_no_time() {
        let log = || {
            tracing::warn!(node = "a", "no answer\nfor long");
            tracing::info!("ready");
        };
        let journal = written(LogFormat::Text, LogDestination::Journal, LogLevel::Info, log);
        let expected = "<4>WARN no answer\n<4>for long node=\"a\"\n<6>INFO ready\n";
        assert_eq!(journal, expected);
        let terminal = written(LogFormat::Text, LogDestination::Other, LogLevel::Info, log);
        assert!(terminal.starts_with("20") && terminal.contains("Z  INFO ready\n"), "{terminal}");
        let json = written(LogFormat::Json, LogDestination::Journal, LogLevel::Info, log);
        assert!(json.starts_with("<4>{\"timestamp\":\""), "{json}");
        let json = written(LogFormat::Json, LogDestination::Other, LogLevel::Info, log);
        assert!(json.starts_with("{\"timestamp\":\""), "{json}");
    }
}
