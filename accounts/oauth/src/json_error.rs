//! Describes JSON errors for the log. serde's messages quote the document, which may contain a
//! token or secret, so only the error category and position are reported.

use serde_json::{Error, error::Category};

/// Maximum length of provider-supplied text in an error message.
const EXCERPT_CHARS_MAX: usize = 200;

/// Shortens a text that holds no secret, such as an error code or a URL, for an error message.
pub(crate) fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARS_MAX).collect()
}

/// Returns the category and position of the error.
pub(crate) fn describe_json_error(error: &Error) -> String {
    let what = match error.classify() {
        Category::Io => "read error",
        Category::Syntax => "invalid JSON",
        Category::Data => "missing JSON member or unexpected type",
        Category::Eof => "unexpected end of JSON",
    };
    // An error from an already parsed value has no position.
    match error.line() {
        0 => what.to_owned(),
        line => format!("{what} (line {line}, column {})", error.column()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::*;

    #[test]
    fn nothing_of_the_text_is_told() {
        for (text, told) in [
            ("\"s3cret\"", "missing JSON member or unexpected type (line 1, column 8)"),
            ("{\n s3cret", "invalid JSON (line 2, column 2)"),
            ("{\"s3cret\":", "unexpected end of JSON (line 1, column 10)"),
        ] {
            let error = serde_json::from_str::<Map<String, Value>>(text).unwrap_err();
            assert_eq!(describe_json_error(&error), told, "{text}");
        }
        let error = serde_json::from_value::<u8>(Value::from("s3cret")).unwrap_err();
        assert!(error.to_string().contains("s3cret"), "why this file is there");
        assert!(!describe_json_error(&error).contains("s3cret"));
    }
}
