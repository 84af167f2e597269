//! Translates the `passdb` and `userdb` sections.

use std::path::{Path, PathBuf};

use mailrook_types::Address;

use super::{Settings, key};
use crate::{
    config_dir::{ConfigDir, Setting, read_text},
    plan::{Plan, Step, USE_LDAP},
};

/// Dovecot's scheme for passwords in a passwd-file that have no prefix.
const DEFAULT_SCHEME: &str = "CRYPT";

const SET_QUOTAS: &str = "set them with `mailrook quota set` or `mailrook account import`";

pub(super) fn translate(dir: &ConfigDir, settings: &mut Settings, plan: &mut Plan) {
    // In 2.4, a section inherits global settings.
    let global_file = settings.take("passwd_file_path");
    let global_scheme = settings.take("passdb_default_password_scheme");
    let take_source = |settings: &mut Settings, section: &str| {
        let args = settings.take(&format!("{section}/args"));
        let file = settings.take(&format!("{section}/passwd_file_path"));
        args.or(file).or_else(|| global_file.clone())
    };
    let mut imported = Vec::new();
    for section in settings.sections("passdb") {
        let Some(driver) = settings.take(&format!("{section}/driver")) else {
            continue;
        };
        let source = take_source(settings, &section);
        let [master, deny, scheme] = ["master", "deny", "default_password_scheme"]
            .map(|name| settings.take(&format!("{section}/{name}")));
        // Master users and banned users must not become accounts.
        if master.iter().chain(&deny).any(|flag| flag.value == "yes") {
            let reason = "not imported: see login.masters and `mailrook account disable`";
            plan.note(&driver, reason);
        } else if driver.value == "ldap" {
            plan.note(&driver, USE_LDAP);
        } else if let Some(source) = source.filter(|_| driver.value == "passwd-file") {
            let scheme = scheme.as_ref().or(global_scheme.as_ref());
            let scheme = scheme.map_or(DEFAULT_SCHEME, |scheme| &scheme.value);
            let in_args = source.items().find_map(|item| item.strip_prefix("scheme="));
            let path = file_path(dir, &source);
            import_passwd_file(&source, &path, in_args.unwrap_or(scheme), plan);
            imported.push(path);
        } else {
            let reason = format!(
                "export the users of {} to a passwd-file or CSV, for `mailrook account import`",
                driver.value
            );
            plan.note(&driver, reason);
        }
    }
    for section in settings.sections("userdb") {
        let Some(driver) = settings.take(&format!("{section}/driver")) else {
            continue;
        };
        let may_have_quotas = match driver.value.as_str() {
            "passwd" | "static" | "prefetch" => false,
            "passwd-file" => take_source(settings, &section).is_some_and(|source| {
                let path = file_path(dir, &source);
                let has_none = read_text(&path).is_ok_and(|text| !text.contains("quota_"));
                !has_none && !imported.contains(&path)
            }),
            _ => true,
        };
        match may_have_quotas {
            true => plan.note(&driver, format!("its quotas are not imported: {SET_QUOTAS}")),
            false => plan.not_needed(&driver),
        }
    }
    let is_quota = |setting: &mut Setting| {
        setting.name.starts_with("userdb")
            && (setting.name.contains("quota_") || setting.value.contains("quota_"))
    };
    for setting in settings.0.extract_if(.., is_quota) {
        plan.note(&setting, format!("quotas are not translated: {SET_QUOTAS}"));
    }
}

fn file_path(dir: &ConfigDir, source: &Setting) -> PathBuf {
    match key(source) {
        "args" => dir.locate(source.value.rsplit(' ').next().unwrap_or_default()),
        _ => dir.locate(&source.value),
    }
}

fn import_passwd_file(source: &Setting, path: &Path, scheme: &str, plan: &mut Plan) {
    let text = match read_text(path) {
        Ok(text) => text,
        Err(why) => return plan.note(source, format!("{why}; see `mailrook account import`")),
    };
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let users: Vec<&str> = lines.filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let addresses: Vec<Address> = users.iter().flat_map(|user| Address::parse(user)).collect();
    if addresses.len() < users.len() {
        let reason = "some users have no domain: add --domain to `mailrook account import`";
        plan.note(source, reason);
    }
    for address in &addresses {
        plan.add_domain(&address.domain);
        plan.site.mailboxes.insert(address.to_lowercase());
    }
    let words = ["account", "import", "--scheme", scheme];
    plan.command(Step::Accounts, &words, &[path.display()]);
}
