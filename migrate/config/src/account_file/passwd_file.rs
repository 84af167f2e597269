//! Lines of a Dovecot passwd-file, `user:password:uid:gid:gecos:home:shell:extra fields`, and of
//! shadow(5), `user:password:changed:min:max:warn:inactive:expires:`.

use mailrook_admin_api::{ImportedAccount, ImportedSecret};
use mailrook_types::Timestamp;

use super::{AccountFile, Defaults, Entry, options::CommentedRows, table::COMMENT, values};

const DAY_MS: i64 = 86_400_000;

/// True if the text looks like a passwd-file, a shadow file or a plain list of names, not a table.
pub(super) fn is_plausible(text: &str) -> bool {
    let has_one_name = |line: &str| {
        let user = line.split(':').next().unwrap_or_default();
        !user.trim().contains([',', ';', '\t', '|'])
    };
    let (fitting, others): (Vec<_>, Vec<_>) = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .partition(|line| has_one_name(line));
    fitting.len() > others.len() || others.is_empty()
}

pub(super) fn parse(text: &str, defaults: &Defaults) -> AccountFile {
    let mut file = AccountFile::default();
    let reads_comments = defaults.format.commented_rows == Some(CommentedRows::Read);
    for (number, line) in (1..).zip(text.lines()) {
        let user = line.split(':').next().unwrap_or_default().trim();
        let is_record =
            line.contains([':', '@']) && !user.trim_start_matches(['#', ' ']).contains(' ');
        match user.starts_with('#') {
            true if !is_record => {}
            true if !reads_comments => file.skip(number, "", COMMENT),
            _ if line.trim().is_empty() => {}
            _ => read_line(number, line, defaults, &mut file),
        }
    }
    file
}

fn read_line(number: usize, line: &str, defaults: &Defaults, file: &mut AccountFile) {
    let fields: Vec<&str> = line.splitn(8, ':').collect();
    let field = |index: usize| fields.get(index).copied().unwrap_or_default();
    let (user, password) = (field(0).trim(), field(1));
    // A line of a passwd-file with a spare colon looks like shadow, but has no date of last change.
    let shadow = shadow_expiry(line).filter(|_| !defaults.is_plaintext() || !field(2).is_empty());
    // `passwd -l` puts a `!` before the hash. A plaintext password may begin with one, too.
    let may_be_locked =
        shadow.is_some() || !defaults.is_plaintext() || values::resembles_hash(password);
    let unlocked = if may_be_locked { values::unlock(password) } else { password };
    let has_no_password = matches!(unlocked.trim(), "" | "*" | "x");
    if shadow.is_some() && (user == "root" || has_no_password) {
        return file.skip(number, user, "a system account, or one without a password");
    }
    let mut account = match values::address(user, defaults.domain.as_ref()) {
        Ok(address) => ImportedAccount::new(address),
        Err(reason) => return file.fail(number, None, reason),
    };
    // The name is the first part of the GECOS field; the room and phone numbers follow.
    let name = field(4).split(',').next().unwrap_or_default().trim();
    account.name = (shadow.is_none() && !name.is_empty()).then(|| name.to_owned());
    account.backend.clone_from(&defaults.backend);
    // A user without a domain has none at the old server either.
    account.backend_login =
        (account.backend.is_some() && !user.contains('@')).then(|| user.to_owned());
    account.disabled = unlocked != password;
    let scheme = shadow.map(|_| "CRYPT").or(defaults.scheme.as_deref());
    let password = if has_no_password { "" } else { unlocked };
    let read = values::password(password, scheme, user).and_then(|password| {
        if matches!(password, Some(ImportedSecret::Plaintext(_)))
            && defaults.format.dialect.is_none()
            && (!are_ids(field(2), field(3)) || has_late_ids(&fields)) {
            return Err(
                "the password may contain a colon; write it in Base64 after {PLAIN.B64}, or specify \
                 --dialect csv if it does not"
                    .to_owned(),
            );
        }
        account.password = password;
        match shadow {
            Some(expiry) => {
                let today = Timestamp::now().0 / DAY_MS;
                account.disabled |= expiry.is_some_and(|day| day <= today);
                Ok(())
            }
            None => read_extra_fields(number, field(7), &mut account, file),
        }
    });
    match read {
        Ok(()) => file.push(number, Entry::Account(account)),
        Err(reason) => file.fail(number, Some(&account.address), reason),
    }
}

/// True if two fields can be a uid and a gid, rather than the rest of a password.
fn are_ids(uid: &str, gid: &str) -> bool {
    let (uid, gid) = (uid.trim(), gid.trim());
    let mut chars = uid.chars().chain(gid.chars());
    chars.all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        && (uid.is_empty() || !gid.is_empty())
}

/// True if a uid and a gid seem to follow their place, as after a password with colons.
fn has_late_ids(fields: &[&str]) -> bool {
    let field = |index: usize| fields.get(index).map_or("", |text| text.trim());
    let is_number = |index: usize| field(index).parse::<u32>().is_ok();
    let is_pair = |at: usize| {
        (is_number(at) && is_number(at + 1))
            || (!field(at).is_empty() && field(at) == field(at + 1))
    };
    let has_home = field(5).contains('/');
    !has_home && ((field(2) != field(3) && is_pair(3)) || is_pair(4) || is_pair(5))
}

/// For a line of shadow(5), returns the day on which the account expires, if it does.
fn shadow_expiry(line: &str) -> Option<Option<i64>> {
    let fields: Vec<&str> = line.trim().split(':').collect();
    let is_number = |field: &&str| field.is_empty() || field.parse::<i64>().is_ok();
    let is_shadow = fields.len() == 9
        && !fields[0].contains('@')
        && !fields[1].starts_with('{')
        && fields[2..].iter().all(is_number);
    is_shadow.then(|| fields[7].parse::<i64>().ok().filter(|day| *day > 0))
}

fn read_extra_fields(
    line: usize,
    fields: &str,
    account: &mut ImportedAccount,
    file: &mut AccountFile,
) -> Result<(), String> {
    for field in fields.split_whitespace() {
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        // Further quota rules are numbered.
        let key = name.trim_start_matches("userdb_");
        match key.trim_end_matches(|c: char| c.is_ascii_digit()) {
            // Dovecot does not look at the value of these flags.
            "nologin" | "fail" => account.disabled = true,
            "allow_nets" | "allow_real_nets" => {
                file.restricted.insert(line);
            }
            "quota_rule" if value.starts_with("*:") => {
                read_quota_rule(&value[2..], account)?;
            }
            "quota_storage_size" => account.quota_bytes = Some(dovecot_size(value, "B")?),
            "quota_message_count" => account.quota_messages = Some(values::count(value)?),
            _ => {
                file.ignored.insert(name.to_owned());
            }
        }
    }
    Ok(())
}

/// Reads limits such as `storage=2G:messages=1000`.
fn read_quota_rule(rule: &str, account: &mut ImportedAccount) -> Result<(), String> {
    for limit in rule.split(':') {
        match limit.split_once('=') {
            Some(("storage", size)) => account.quota_bytes = Some(dovecot_size(size, "K")?),
            Some(("bytes", size)) => account.quota_bytes = Some(dovecot_size(size, "B")?),
            Some(("messages", count)) => account.quota_messages = Some(values::count(count)?),
            _ => {
                return Err(format!(
                    "the quota rule {limit:?} is not storage=, bytes= or messages="
                ));
            }
        }
    }
    Ok(())
}

/// Parses a size in Dovecot's syntax, in which both `G` and `GB` are binary units.
fn dovecot_size(text: &str, default_unit: &str) -> Result<u64, String> {
    let upper = text.to_ascii_uppercase();
    let short = (upper.strip_suffix('B')).filter(|size| size.ends_with(['K', 'M', 'G', 'T']));
    values::quota(short.unwrap_or(text), Some(default_unit))
}
