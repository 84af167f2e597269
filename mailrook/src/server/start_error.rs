//! Error of starting a server.

/// Reason why a server did not start. Each message describes the problem, with a remedy.
#[derive(Debug)]
pub enum StartError {
    /// The port of `service` cannot be bound; another port may work.
    Listen { service: &'static str, message: String },
    /// Any other problem, which a retry does not solve.
    Other(String),
}

impl From<String> for StartError {
    fn from(message: String) -> StartError {
        StartError::Other(message)
    }
}

impl From<StartError> for String {
    fn from(error: StartError) -> String {
        let (StartError::Listen { message, .. } | StartError::Other(message)) = error;
        message
    }
}
