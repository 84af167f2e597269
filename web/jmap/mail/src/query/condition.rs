//! `FilterCondition` of emails (RFC 8621 §4.4.1).

use mailrook_jmap::{Id, MethodError, MethodErrorType, UtcDate};
use mailrook_search_text::{Field, Fields, Keyword};
use serde::Deserialize;

/// Conditions that must all match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct EmailCondition {
    pub(crate) in_mailbox: Option<Id>,
    pub(crate) in_mailbox_other_than: Option<Vec<Id>>,
    pub(crate) before: Option<UtcDate>,
    pub(crate) after: Option<UtcDate>,
    pub(crate) min_size: Option<u64>,
    pub(crate) max_size: Option<u64>,
    pub(crate) all_in_thread_have_keyword: Option<String>,
    pub(crate) some_in_thread_have_keyword: Option<String>,
    pub(crate) none_in_thread_have_keyword: Option<String>,
    pub(crate) has_keyword: Option<String>,
    pub(crate) not_keyword: Option<String>,
    pub(crate) has_attachment: Option<bool>,
    /// Words in the file names of parts. This is an extension: RFC 8621 has no such condition.
    pub(crate) attachment_name: Option<String>,
    pub(crate) text: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) cc: Option<String>,
    pub(crate) bcc: Option<String>,
    pub(crate) subject: Option<String>,
    pub(crate) body: Option<String>,
    pub(crate) header: Option<Vec<String>>,
}

impl EmailCondition {
    /// Search strings of the full-text conditions, each with the fields that it searches.
    pub(crate) fn searches(&self) -> Vec<(&str, Fields)> {
        let all = [
            (&self.from, Fields::from(Field::From)),
            (&self.to, Field::To.into()),
            (&self.cc, Field::Cc.into()),
            (&self.bcc, Field::Bcc.into()),
            (&self.subject, Field::Subject.into()),
            (&self.attachment_name, Field::FileName.into()),
            (&self.text, Fields::ALL),
            (&self.body, Fields::BODY),
        ];
        let searches =
            all.into_iter().filter_map(|(text, fields)| Some((text.as_deref()?, fields)));
        searches.collect()
    }
}

/// Splits a search string into keywords.
///
/// # Errors
/// `unsupportedFilter` if the string is too long.
pub(crate) fn parse_search(text: &str, fields: Fields) -> Result<Vec<Keyword>, MethodError> {
    if text.len() > Keyword::SEARCH_BYTES_MAX {
        let text = format!("a search text is longer than {} bytes", Keyword::SEARCH_BYTES_MAX);
        return Err(MethodError::new(MethodErrorType::UnsupportedFilter, text));
    }
    Ok(Keyword::parse_all(text, fields))
}
