//! Table `[log]`.

use serde::Serialize;

use super::{declaration::settings, value::choice};

settings! {
    /// Logging.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct LogConfig for Plain("log") {
        /// Minimum severity of logged messages.
        level: LogLevel = "info", choice(LEVELS), reloadable;
        /// Format of log messages.
        format: LogFormat = "text", choice(FORMATS);
    }
}

/// Minimum severity of logged messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures that need an operator's attention.
    Error,
    /// Conditions that may become failures.
    Warn,
    /// Normal events.
    Info,
    /// Internal events.
    Debug,
    /// Detailed tracing.
    Trace,
}

/// Format of log messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

const LEVELS: &[(&str, LogLevel)] = &[
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
    ("trace", LogLevel::Trace),
];

const FORMATS: &[(&str, LogFormat)] = &[("text", LogFormat::Text), ("json", LogFormat::Json)];
