//! Reads the settings that `config set` is given.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use mailrook_config::SiteSettings;
use mailrook_net::read_text;

/// Maximum size of a file, as for the configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the settings of the file, overridden by those of the command line.
pub(super) fn read(words: &[String], file: Option<&Path>) -> Result<SiteSettings, String> {
    let read = |path: &Path| {
        let settings = match path == Path::new("-") {
            true => parse_file(io::stdin()),
            false => File::open(path).map_err(|error| error.to_string()).and_then(parse_file),
        };
        settings.map_err(|why| format!("{}: {why}", path.display()))
    };
    let mut settings = file.map(read).transpose()?.unwrap_or_default();
    settings.merge(parse_words(words)?);
    Ok(settings)
}

fn parse_words(words: &[String]) -> Result<SiteSettings, String> {
    let (mut settings, mut words) = (SiteSettings::default(), words.iter());
    while let Some(word) = words.next() {
        let (name, value) = match word.split_once('=') {
            Some(assignment) => assignment,
            None => {
                SiteSettings::names_under(word).map_err(|why| match settings.is_empty() {
                    true => why,
                    false => format!("{why}; quote a value with spaces, and join a list by commas"),
                })?;
                let value = words.find(|word| *word != "=");
                (&**word, &**value.ok_or_else(|| format!("{word} needs a value"))?)
            }
        };
        if value.trim().is_empty() {
            return Err(format!("{name} needs a value, such as '\"\"' or '[]'; or unset it"));
        }
        let assigned = SiteSettings::parse_assignment(name, value)?;
        if let Some((name, _)) = assigned.iter().find(|(name, _)| settings.get(name).is_some()) {
            return Err(format!("{name} is given twice; a list is one value, as in a,b"));
        }
        settings.merge(assigned);
    }
    Ok(settings)
}

fn parse_file(file: impl Read) -> Result<SiteSettings, String> {
    let text = read_text(file, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let settings = SiteSettings::parse_toml(&text)?;
    match settings.is_empty() {
        true => Err("the file has no settings; `mailrook config unset` removes them".to_owned()),
        false => Ok(settings),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &str) -> Result<SiteSettings, String> {
        parse_words(&Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn words_and_files_give_the_same_settings() {
        let text = "[ldap]\r\nuser_filter = '(uid=é)'\r\n[smtp]\r\nrecipients_max = 200\r\n";
        let utf16 = format!("\u{feff}{text}");
        let utf16 = Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes));
        for settings in [
            typed("ldap.user_filter (uid=é) smtp.recipients_max=200"),
            typed("ldap.user_filter=(uid=é) smtp.recipients_max = 200"),
            parse_file(format!("\u{feff}{text}").as_bytes()),
            parse_file(&*utf16),
        ] {
            assert_eq!(settings.unwrap(), SiteSettings::parse_toml(text).unwrap());
        }
    }

    #[test]
    fn doubtful_input_is_refused() {
        for (result, why) in [
            (typed("smtp.recipients_max"), "needs a value"),
            (typed("login.masters="), "needs a value"),
            (typed("login.trusted ::1 10.0.0.1"), "join a list by commas"),
            (typed("login.trusted=::1 login.trusted=10.0.0.1"), "given twice"),
            (parse_file(&b"[ldap]\nbase_dn = 'o=M\xfcller'"[..]), "not UTF-8"),
            (parse_file(&b"[ldap]\n"[..]), "no settings"),
            (parse_file(io::repeat(b'#')), "more than"),
        ] {
            assert!(result.as_ref().is_err_and(|text| text.contains(why)), "{why}: {result:?}");
        }
    }
}
