//! Tables with a header row: spreadsheets, and database exports such as PostfixAdmin's `mailbox`,
//! `alias`, `alias_domain` and `vacation`.

use chrono::{DateTime, Local, NaiveDateTime};
use mailrook_admin_api::{ImportedAccount, ImportedSecret, VacationInfo};
use mailrook_types::{Address, Domain, Timestamp};

use super::{
    AccountFile, Defaults, Entry,
    header::{ADDRESS_NAMES, Column, Header, Names, name_and_unit},
    table::{Item, Record, Table},
    values,
};

const NAMES: Names = &[
    (Column::Address, ADDRESS_NAMES),
    (Column::Address, "aliasdomain"),
    (Column::Domain, "domain"),
    (Column::Name, "displayname fullname realname anzeigename name nom"),
    (Column::GivenName, "firstname givenname vorname prénom"),
    (Column::Surname, "lastname surname familyname nachname"),
    (
        Column::Password,
        "password passwordhash passwd pass pw hash crypt passwort kennwort motdepasse contraseña",
    ),
    (Column::Quota, "quota storagequota quotasize kontingent"),
    (Column::Messages, "quotamessages messagequota maxmessages"),
    (Column::Active, "active enabled status aktiv accountenabled isactive actif activo"),
    (Column::Disabled, "disabled locked suspended gesperrt blockcredential"),
    (Column::Networks, "allownets allowrealnets"),
    (Column::Aliases, "aliases alias aliase"),
    (Column::ProxyAddresses, "proxyaddresses"),
    (Column::Targets, "goto destination targets target forwarding"),
    (Column::Backend, "backend"),
    (Column::BackendLogin, "backendlogin"),
];

/// Columns that are read from the tables `alias_domain` and `vacation`.
const ALIAS_DOMAIN_NAMES: &[&str] = &["aliasdomain", "targetdomain", "active"];
const VACATION_NAMES: &[&str] =
    &["email", "subject", "body", "active", "domain", "activefrom", "activeuntil"];

/// Row of a table.
struct Cells<'a> {
    header: &'a Header,
    record: &'a Record<'a>,
    line: usize,
    defaults: &'a Defaults,
    quota_unit: Option<&'a str>,
}

/// Parses a table; `None` if the text has no header row.
pub(super) fn parse(text: &str, defaults: &Defaults) -> Result<Option<AccountFile>, String> {
    let (options, has_domain) = (&defaults.format, defaults.domain.is_some());
    let Some(header) = Header::find(text, NAMES, options, has_domain)? else {
        return Ok(None);
    };
    if header.index(Column::Targets).is_some() && header.index(Column::Password).is_some() {
        return Err(format!(
            "line {} has both passwords and alias targets; specify --column goto= to import \
             accounts, or --column password= to import aliases",
            header.line
        ));
    }
    let mut file = AccountFile::default();
    for (index, title) in header.titles.iter().enumerate() {
        if !title.is_empty() && !is_used(&header, index) {
            file.ignored.insert(title.clone());
        }
    }
    let unit = defaults.quota_unit.clone().or_else(|| quota_unit(&header));
    let table = Table {
        header: &header,
        options,
        has_domain: has_domain || header.index(Column::Domain).is_some(),
    };
    table.read(text, |line, item| match item {
        Item::Record(record) => {
            let cells = Cells {
                header: &header,
                record: &record,
                line,
                defaults,
                quota_unit: unit.as_deref(),
            };
            cells.read(&mut file);
        }
        Item::Skipped(reason) => file.skip(line, "", reason),
        Item::Failed(reason) => file.fail(line, None, reason),
    })?;
    Ok(Some(file))
}

fn has_alias_domains(header: &Header) -> bool {
    header.index(Column::Address).is_some_and(|at| header.names[at] == "aliasdomain")
}

fn has_vacations(header: &Header) -> bool {
    header.has_name("subject") && header.has_name("body")
}

fn is_used(header: &Header, index: usize) -> bool {
    let name = header.names[index].as_str();
    if has_alias_domains(header) {
        return ALIAS_DOMAIN_NAMES.contains(&name);
    }
    if has_vacations(header) {
        return VACATION_NAMES.contains(&name);
    }
    let lists = [Column::Aliases, Column::Targets, Column::Networks];
    let further = (header.alternatives.iter()).filter(|(column, _)| lists.contains(column));
    let of_alias =
        [Column::Address, Column::Domain, Column::Active, Column::Disabled, Column::Targets];
    let has_accounts = header.index(Column::Targets).is_none();
    let mut columns = header.columns.iter().chain(further);
    columns.any(|(column, at)| *at == index && (has_accounts || of_alias.contains(column)))
}

fn quota_unit(header: &Header) -> Option<String> {
    // iRedMail's `mailbox` has PostfixAdmin's columns too, but another unit.
    let implied = match header.has_name("storagenode") {
        true => Some("MiB"),
        false => (header.has_name("maildir") || header.has_name("localpart")).then_some("B"),
    };
    let (_, unit) = name_and_unit(&header.titles[header.index(Column::Quota)?]);
    unit.or_else(|| implied.map(str::to_owned))
}

/// Parses an SQL time. Without an offset, it is in this machine's time zone.
fn sql_time(text: &str) -> Result<Timestamp, String> {
    let zoned = DateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f%#z").ok();
    let local = || {
        let time = NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f").ok()?;
        Some(time.and_local_timezone(Local).earliest()?.fixed_offset())
    };
    let time = zoned.or_else(local).map(|time| Timestamp(time.timestamp_millis()));
    time.ok_or_else(|| format!("{text:?} is not a time such as 2030-01-31 23:59:59"))
}

impl Cells<'_> {
    fn read(&self, file: &mut AccountFile) {
        let read = match self.header.index(Column::Targets) {
            _ if has_alias_domains(self.header) => self.read_alias_domain(file),
            _ if has_vacations(self.header) => self.read_vacation(file),
            Some(_) => self.read_alias(file),
            None => self.read_account(file),
        };
        if let Err(reason) = read {
            file.fail(self.line, self.address().ok().as_ref(), reason);
        }
    }

    fn get(&self, column: Column) -> Option<&str> {
        self.record.get(column)
    }

    fn domain(&self) -> Option<Domain> {
        match self.get(Column::Domain) {
            Some(domain) => Domain::parse(domain).ok(),
            None => self.defaults.domain.clone(),
        }
    }

    fn address(&self) -> Result<Address, String> {
        let text = self.get(Column::Address).unwrap_or_default();
        values::address(text, self.domain().as_ref())
    }

    fn name(&self) -> Option<String> {
        let (name, given) = (self.get(Column::Name), self.get(Column::GivenName));
        let parts = match (name, given, self.get(Column::Surname)) {
            // In German and French sheets, `Name` beside a given name is the surname.
            (Some(name), Some(given), _)
                if self.header.index(Column::Surname).is_none() && !name.contains(given) =>
            {
                [Some(given), Some(name)]
            }
            (Some(name), ..) => [Some(name), None],
            (None, given, surname) => [given, surname],
        };
        let parts: Vec<&str> = parts.into_iter().flatten().collect();
        let name = parts.join(" ");
        // The console's export, which has the column `Account`, puts an apostrophe before a name
        // that a spreadsheet would evaluate.
        let is_guarded =
            |rest: &&str| self.header.has_name("account") && rest.starts_with(['=', '+', '-', '@']);
        let formula = name.strip_prefix('\'').filter(is_guarded);
        (!name.is_empty()).then(|| formula.unwrap_or(&name).to_owned())
    }

    fn is_disabled(&self) -> Result<bool, String> {
        let state = |column, yes_disables| match self.header.index(column) {
            Some(_) => values::is_disabled(self.get(column).unwrap_or_default(), yes_disables),
            None => Ok(false),
        };
        Ok(state(Column::Active, false)? || state(Column::Disabled, true)?)
    }

    fn list(&self, column: Column) -> Result<Vec<&str>, String> {
        let mut items = Vec::new();
        for cell in self.record.all(column) {
            items.extend(values::address_list(cell)?);
        }
        Ok(items)
    }

    fn read_account(&self, file: &mut AccountFile) -> Result<(), String> {
        let mut account = ImportedAccount::new(self.address()?);
        account.name = self.name();
        let user = self.get(Column::Address).unwrap_or_default();
        let password = self.record.password(self.defaults.is_plaintext())?;
        let scheme = self.defaults.scheme.as_deref();
        account.password = values::password(password, scheme, user)?;
        let title = self.header.index(Column::Password).map(|at| self.header.names[at].as_str());
        if matches!(account.password, Some(ImportedSecret::Plaintext(_)))
            && !password.starts_with('{')
            && self.defaults.format.dialect.is_none()
            && (matches!(title, Some("passwordhash" | "hash" | "crypt"))
                || values::resembles_hash(password))
        {
            return Err(
                "the password seems to be a hash or a lock; use the column `disabled` for a lock, or \
                 specify --dialect csv if it is plaintext"
                    .to_owned(),
            );
        }
        let quota = self.get(Column::Quota).map(|text| values::quota(text, self.quota_unit));
        account.quota_bytes = quota.transpose()?;
        account.quota_messages = self.get(Column::Messages).map(values::count).transpose()?;
        account.disabled = self.is_disabled()?;
        let backend = self.get(Column::Backend).map(str::to_owned);
        account.backend = backend.or_else(|| self.defaults.backend.clone());
        account.backend_login = self.get(Column::BackendLogin).map(str::to_owned);
        if account.backend.is_none() && account.backend_login.is_some() {
            return Err("the row has a back end login, but no back end is set; specify one with \
                 --backend"
                .to_owned());
        }
        let aliases = self.list(Column::Aliases)?;
        if !self.record.all(Column::Networks).is_empty() {
            file.restricted.insert(self.line);
        }
        let owner = account.address.clone();
        file.push(self.line, Entry::Account(account));
        let proxies = values::proxy_addresses(self.get(Column::ProxyAddresses).unwrap_or_default());
        for alias in aliases.into_iter().chain(proxies) {
            match values::address(alias, Some(&owner.domain)) {
                Ok(address) if address.to_lowercase() == owner.to_lowercase() => {}
                Ok(address) if address.domain.as_str().ends_with(".onmicrosoft.com") => {
                    file.skip(self.line, alias, "the domain belongs to Microsoft");
                }
                Ok(address) => {
                    let alias =
                        Entry::Alias { address, targets: vec![owner.clone()], may_forward: false };
                    file.push(self.line, alias);
                }
                Err(why) => file.fail(self.line, Some(&owner), format!("alias {alias:?}: {why}")),
            }
        }
        Ok(())
    }

    fn read_alias_domain(&self, file: &mut AccountFile) -> Result<(), String> {
        let domain = |name: &str| {
            let text = self.record.named(name).unwrap_or_default();
            Domain::parse(text).map_err(|error| error.to_string())
        };
        let (domain, primary) = (domain("aliasdomain")?, domain("targetdomain")?);
        match self.is_disabled()? {
            true => file.skip(self.line, domain.as_str(), "not active"),
            false => file.push(self.line, Entry::Domain { domain, alias_of: Some(primary) }),
        }
        Ok(())
    }

    fn read_vacation(&self, file: &mut AccountFile) -> Result<(), String> {
        let address = self.address()?;
        let time = |name: &str| self.record.named(name).map(sql_time).transpose();
        if self.is_disabled()? || time("activeuntil")?.is_some_and(|end| end <= Timestamp::now()) {
            file.skip(self.line, &address.to_string(), "not active");
            return Ok(());
        }
        // PostfixAdmin replaces the placeholder with the original subject, as Mailrook's default does.
        let subject = self.record.named("subject").filter(|text| !text.contains("$SUBJECT"));
        let vacation = Box::new(VacationInfo {
            enabled: true,
            from: time("activefrom")?.map(Timestamp::rfc3339),
            until: time("activeuntil")?.map(Timestamp::rfc3339),
            subject: subject.map(str::to_owned),
            text: self.record.named("body").map(str::to_owned),
            html: None,
        });
        file.push(self.line, Entry::Vacation { address, vacation });
        Ok(())
    }

    fn read_alias(&self, file: &mut AccountFile) -> Result<(), String> {
        let name = self.get(Column::Address).unwrap_or_default();
        if self.is_disabled()? {
            file.skip(self.line, name, "not active");
            return Ok(());
        }
        let catch_all = name.strip_prefix('@').or(name.strip_prefix("*@"));
        // iRedMail writes a catch-all as the bare domain.
        let catch_all = catch_all.or(self.get(Column::Domain).filter(|domain| *domain == name));
        let domain = match catch_all {
            Some(domain) => Domain::parse(domain).map_err(|error| error.to_string())?,
            None => self.address()?.domain,
        };
        let mut targets = Vec::new();
        for target in self.list(Column::Targets)? {
            // PostfixAdmin's vacation service: `user#domain@autoreply.domain`.
            if target.contains(&format!("#{domain}@")) {
                file.skip(self.line, name, "has a vacation reply; import the table vacation too");
                continue;
            }
            let target = values::address(target, Some(&domain))
                .map_err(|why| format!("target {target:?}: {why}"))?;
            targets.push(target);
        }
        let entry = match (catch_all, targets.as_slice()) {
            (_, []) => return Err("the alias has no target".to_owned()),
            (Some(_), [target]) => {
                let target = target.clone();
                Entry::CatchAll { domain, target }
            }
            (Some(_), _) => {
                return Err(format!(
                    "the catch-all of {domain} can have only one target; add an alias for these \
                     addresses, and use it as the target"
                ));
            }
            (None, _) => Entry::Alias { address: self.address()?, targets, may_forward: true },
        };
        file.push(self.line, entry);
        Ok(())
    }
}
