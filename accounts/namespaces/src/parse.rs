//! Parser of namespace layouts.

use mailrook_types::MailboxName;

use crate::NamespaceLayout;

impl NamespaceLayout {
    /// Parses a layout as an administrator writes it. `other_users` ends with the level `%n` or `%u`.
    ///
    /// # Errors
    /// The separator or a prefix is invalid.
    pub fn parse(
        separator: &str,
        personal: &str,
        other_users: Option<&str>,
        explicit_inbox: bool,
        public: Option<&str>,
    ) -> Result<NamespaceLayout, String> {
        let separator = match separator {
            "/" => '/',
            "." => '.',
            other => return Err(format!("the separator must be / or ., not {other:?}")),
        };
        let template = match other_users {
            // Dovecot's configuration doubles the percent sign.
            Some(template) => template.replace("%%", "%"),
            None => format!("Other Users{separator}%u"),
        };
        let levels = template.trim_end_matches(separator).rsplit_once(separator);
        let Some((others, owner @ ("%n" | "%u"))) = levels else {
            return Err(format!(
                "the other users' prefix must end with %n or %u, as in Shared{separator}%n{separator}"
            ));
        };
        let layout = NamespaceLayout {
            separator,
            personal: parse_prefix(personal, separator)?,
            other_users: parse_prefix(&format!("{others}{separator}"), separator)?,
            short_owners: owner == "%n",
            explicit_inbox: explicit_inbox || other_users.is_none(),
            public: public.map(|it| parse_prefix(it, separator)).transpose()?,
        };
        let is_taken =
            |prefix: &String| *prefix == layout.personal || *prefix == layout.other_users;
        if layout.personal == layout.other_users || layout.public.as_ref().is_some_and(is_taken) {
            return Err("each namespace needs a different prefix".to_owned());
        }
        Ok(layout)
    }
}

/// Validates a prefix, and writes a leading INBOX in capitals.
fn parse_prefix(prefix: &str, separator: char) -> Result<String, String> {
    if prefix.is_empty() {
        return Ok(String::new());
    }
    let Some(levels) = prefix.strip_suffix(separator) else {
        return Err(format!("the prefix {prefix:?} must end with the separator {separator:?}"));
    };
    if let Some(bad) = levels.chars().find(|c| *c != separator && "*%/".contains(*c)) {
        return Err(format!("the prefix {prefix:?} must not contain {bad:?}"));
    }
    match MailboxName::parse(&levels.replace(separator, "/")) {
        Ok(name) => Ok(format!("{name}/").replace('/', &separator.to_string())),
        Err(error) => Err(format!("invalid prefix {prefix:?}: {error}")),
    }
}
