//! Responses and their codes (RFC 5804 §1.2, §1.3).

use std::borrow::Cow;

/// Maximum bytes between the quotes of a string (RFC 5804 §4).
pub(crate) const QUOTED_BYTES_MAX: usize = 1024;

/// Line that ends the server's answer to a command.
#[derive(Debug)]
pub(crate) struct Response {
    status: &'static str,
    /// Response code, with its argument.
    code: Option<(&'static str, Option<Vec<u8>>)>,
    text: Cow<'static, str>,
}

/// Response code of a temporary failure.
pub(crate) const TRY_LATER: &str = "TRYLATER";

impl Response {
    pub(crate) fn ok(text: impl Into<Cow<'static, str>>) -> Response {
        Response::new("OK", text.into())
    }

    pub(crate) fn no(text: impl Into<Cow<'static, str>>) -> Response {
        Response::new("NO", text.into())
    }

    /// Response after which the server closes the connection.
    pub(crate) fn bye(text: impl Into<Cow<'static, str>>) -> Response {
        Response::new("BYE", text.into())
    }

    fn new(status: &'static str, text: Cow<'static, str>) -> Response {
        let code = None;
        Response { status, code, text }
    }

    pub(crate) fn with_code(self, code: &'static str) -> Response {
        let code = Some((code, None));
        Response { code, ..self }
    }

    /// Echoes the tag of a NOOP.
    pub(crate) fn with_tag(self, tag: Vec<u8>) -> Response {
        let code = Some(("TAG", Some(tag)));
        Response { code, ..self }
    }

    pub(crate) fn write(&self, output: &mut Vec<u8>) {
        output.extend_from_slice(self.status.as_bytes());
        if let Some((code, argument)) = &self.code {
            output.extend_from_slice(b" (");
            output.extend_from_slice(code.as_bytes());
            if let Some(argument) = argument {
                output.push(b' ');
                write_string(output, argument);
            }
            output.push(b')');
        }
        output.push(b' ');
        write_string(output, self.text.as_bytes());
        output.extend_from_slice(b"\r\n");
    }
}

/// Writes a quoted string, or a literal if the bytes cannot be quoted.
pub(crate) fn write_string(output: &mut Vec<u8>, bytes: &[u8]) {
    let is_special = |byte: &u8| matches!(byte, b'"' | b'\\');
    let length = bytes.len() + bytes.iter().filter(|byte| is_special(byte)).count();
    let is_text = str::from_utf8(bytes).is_ok_and(|text| !text.contains(['\0', '\r', '\n']));
    if !is_text || length > QUOTED_BYTES_MAX {
        return write_literal(output, bytes);
    }
    output.push(b'"');
    for byte in bytes {
        if is_special(byte) {
            output.push(b'\\');
        }
        output.push(*byte);
    }
    output.push(b'"');
}

pub(crate) fn write_literal(output: &mut Vec<u8>, bytes: &[u8]) {
    output.extend_from_slice(format!("{{{}}}\r\n", bytes.len()).as_bytes());
    output.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_quoted_if_the_grammar_allows() {
        let written = |text: &str| {
            let mut output = Vec::new();
            write_string(&mut output, text.as_bytes());
            String::from_utf8(output).unwrap()
        };
        assert_eq!(written("ä \"\\"), "\"ä \\\"\\\\\"");
        assert_eq!(written("a\r\nOK"), "{5}\r\na\r\nOK");
        assert!(written(&"a".repeat(1024)).starts_with('"'));
        assert!(written(&"\"".repeat(513)).starts_with("{513}\r\n"));
    }
}
