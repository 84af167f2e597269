//! LOGIN (draft-murchison-sasl-login-00): the server asks for the name, then for the password.
//!
//! Outlook requires exactly these prompts.

/// Prompt for the name. Skipped if the client sends the name as its initial response.
pub(crate) const ASK_USER: &[u8] = b"Username:";
/// Prompt for the password.
pub(crate) const ASK_PASSWORD: &[u8] = b"Password:";
