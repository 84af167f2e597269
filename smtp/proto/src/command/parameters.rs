//! The ESMTP parameters after a path (RFC 5321 §4.1.2, `esmtp-param`).

use super::syntax_error;
use crate::reply::{EnhancedCode, ReplyCode, SmtpReply};

/// Maximum number of parameters per command. No extension adds more than three to a command.
const PARAMETERS_MAX: usize = 16;

/// Calls `set` for each `KEYWORD=value`, with the keyword in uppercase. Fails if a keyword is
/// repeated or `set` fails.
pub(super) fn for_each(
    text: &str,
    mut set: impl FnMut(&str, Option<&str>) -> Result<(), SmtpReply>,
) -> Result<(), SmtpReply> {
    let mut seen: Vec<String> = Vec::new();
    for word in text.split(' ').filter(|word| !word.is_empty()) {
        let (keyword, value) = match word.split_once('=') {
            Some((keyword, value)) => (keyword, Some(value)),
            None => (word, None),
        };
        let keyword_ok = keyword.starts_with(|c: char| c.is_ascii_alphanumeric())
            && keyword.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let value_ok = |value: &str| {
            !value.is_empty() && !value.contains(|c: char| c == '=' || c.is_control())
        };
        if !keyword_ok || !value.is_none_or(value_ok) {
            return Err(syntax_error("parameters of the form KEYWORD or KEYWORD=value"));
        }
        let keyword = keyword.to_ascii_uppercase();
        if seen.contains(&keyword) || seen.len() == PARAMETERS_MAX {
            return Err(syntax_error("each parameter at most once"));
        }
        set(&keyword, value)?;
        seen.push(keyword);
    }
    Ok(())
}

/// Reply to a parameter of an unknown extension (RFC 5321 §4.1.1.11).
pub(super) fn unknown_parameter(keyword: &str) -> SmtpReply {
    SmtpReply::new(
        ReplyCode::ParametersNotRecognised555,
        EnhancedCode::INVALID_ARGUMENTS,
        format!("unknown parameter {keyword}"),
    )
}
