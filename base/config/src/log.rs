//! Table `[log]`.

use serde::Serialize;

use super::{reader::TableReader, value};

/// Logging settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogConfig {
    /// Minimum log level.
    pub level: LogLevel,
    /// Format of messages.
    pub format: LogFormat,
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

pub(super) fn read(section: &TableReader<'_, '_>) -> LogConfig {
    let levels = &[
        ("error", LogLevel::Error),
        ("warn", LogLevel::Warn),
        ("info", LogLevel::Info),
        ("debug", LogLevel::Debug),
        ("trace", LogLevel::Trace),
    ];
    let log = LogConfig {
        level: section.get_or("level", LogLevel::Info, value::choice(levels)),
        format: section.get_or(
            "format",
            LogFormat::Text,
            value::choice(&[("text", LogFormat::Text), ("json", LogFormat::Json)]),
        ),
    };
    section.report_unknown_keys();
    log
}
