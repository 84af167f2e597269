//! Errors of hooks.

use std::io;

use mailrook_net::HttpError;
use thiserror::Error;

use crate::milter::MilterProtocolError;

/// Reason why a hook gave no usable answer.
#[derive(Debug, Error)]
pub(crate) enum HookError {
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("timed out")]
    Timeout,
    #[error("not responding; bypassed until it recovers")]
    CircuitOpen,
    #[error("an earlier request to the filter was cancelled")]
    Interrupted,
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    #[error("the filter closed the connection")]
    Closed,
    #[error(transparent)]
    Protocol(#[from] MilterProtocolError),
    #[error(transparent)]
    Http(HttpError),
    #[error("HTTP status {0}")]
    Status(u16),
    #[error("cannot parse the filter's reply: {0}")]
    InvalidAnswer(String),
}

impl From<HttpError> for HookError {
    fn from(error: HttpError) -> HookError {
        match error.is_connect() {
            true => HookError::Connect(io::Error::other(error.root_cause())),
            false => HookError::Http(error),
        }
    }
}
