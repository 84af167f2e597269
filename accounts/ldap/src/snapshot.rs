//! Reads all users, groups and contacts over one connection, and resolves group members to IDs.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use mailrook_types::Timestamp;

use crate::{
    EntryId, EntryProblem, Senders, Snapshot,
    connection::{Connection, within},
    dn::comparison_key,
    entry::{Entry, printable},
    reply::{Failure, FailureKind},
    schema::{Schema, disabling_attribute},
};

/// Maximum number of IDs in one filter; below slapd's default size limit of 500 entries.
const FILTER_IDS_MAX: usize = 250;

/// Reads a snapshot, leaving its server URL unset. `timeout` applies to each request.
pub(crate) async fn read(
    connection: &mut Connection,
    schema: &Schema,
    timeout: Duration,
) -> Result<Snapshot, Failure> {
    let mut builder = Builder::new(schema);
    let add_user = |entry: Entry| builder.add_user(&entry);
    connection.list(&schema.users(""), timeout, add_user).await?;
    // Entries were listed, but none has an ID: that is a wrong setting, not an empty directory.
    if let ([], [problem, ..]) = (&builder.snapshot.users[..], &builder.snapshot.problems[..]) {
        let text = format!("no user has an ID: {}: {}", problem.dn, problem.text);
        return Err(Failure::new(FailureKind::Request, text));
    }
    if !schema.config.disabled_filter.is_empty() {
        mark_disabled(connection, schema, timeout, &mut builder.snapshot).await?;
    }
    if let Some(search) = schema.groups() {
        let add_group = |entry: Entry| builder.add_group(entry);
        connection.list(&search, timeout, add_group).await?;
    }
    if !builder.snapshot.groups.is_empty() {
        if let Some(search) = schema.built_in_groups() {
            let add = |entry: Entry| builder.add_built_in_group(entry);
            connection.list(&search, timeout, add).await?;
        }
        if let Some(search) = schema.contacts() {
            let add = |entry: Entry| builder.add_contact(&entry);
            connection.list(&search, timeout, add).await?;
        }
    }
    Ok(builder.finish().await)
}

/// Returns the disabled or expired entries among `ids`, ignoring `user_filter`.
pub(crate) async fn find_disabled(
    connection: &mut Connection,
    schema: &Schema,
    timeout: Duration,
    ids: &[EntryId],
) -> Result<Vec<EntryId>, Failure> {
    let filter = &schema.config.disabled_filter;
    let mut disabled: Vec<EntryId> = Vec::new();
    for batch in ids.chunks(FILTER_IDS_MAX) {
        let by_id: String = batch.iter().map(|id| schema.id_filter(id)).collect();
        let search = schema.entries(format!("(|{by_id})"));
        let add_if_marked = |entry: Entry| {
            if disabling_attribute(&entry, Timestamp::now()).is_some() {
                disabled.extend(schema.id(&entry));
            }
        };
        connection.list(&search, timeout, add_if_marked).await?;
        if !filter.is_empty() {
            let search = schema.entries(format!("(&(|{by_id}){filter})"));
            let add = |entry: Entry| disabled.extend(schema.id(&entry));
            connection.list(&search, timeout, add).await?;
        }
    }
    disabled.sort_unstable();
    disabled.dedup();
    Ok(disabled)
}

/// Applies `disabled_filter`, and reports a filter that the server cannot evaluate.
async fn mark_disabled(
    connection: &mut Connection,
    schema: &Schema,
    timeout: Duration,
    snapshot: &mut Snapshot,
) -> Result<(), Failure> {
    let filter = &schema.config.disabled_filter;
    let mut disabled = HashSet::new();
    let add = |entry: Entry| disabled.extend(schema.id(&entry));
    connection.list(&schema.users(filter), timeout, add).await?;
    for user in &mut snapshot.users {
        user.disabled |= disabled.contains(&user.id);
    }
    snapshot.is_disabled_filter_unmatched = disabled.is_empty();
    let Some(user) = snapshot.users.first().filter(|_| disabled.is_empty()) else {
        return Ok(());
    };
    // With an unknown or unreadable attribute, a filter and its negation are both Undefined:
    // https://www.rfc-editor.org/rfc/rfc4511#section-4.5.1.7
    let negation = schema.users(&format!("{}(!{filter})", schema.id_filter(&user.id)));
    let found = within(timeout, connection.lookup(&negation)).await?;
    if found.is_empty() {
        snapshot.may_miss_disabled = true;
        snapshot.problems.push(EntryProblem {
            dn: user.dn.clone(),
            text: format!(
                "the server cannot evaluate ldap.disabled_filter {filter}, so the filter disables \
                 no accounts, and disabled accounts stay disabled; check its attribute names, and \
                 that the service account may read them"
            ),
        });
    }
    Ok(())
}

/// Snapshot under construction, with the indexes that resolve group members.
struct Builder<'a> {
    schema: &'a Schema,
    snapshot: Snapshot,
    /// Entry IDs, keyed by the normalized form of their DN.
    by_dn: HashMap<String, EntryId>,
    /// User entry IDs by login name; `None` if several users share the name.
    by_login: HashMap<String, Option<EntryId>>,
    /// Users by the SID of their primary group, which does not list them as members.
    by_primary_group: HashMap<Vec<u8>, Vec<EntryId>>,
    ids: HashSet<EntryId>,
    /// LDAP entries of the groups in `snapshot.groups`, in the same order.
    group_entries: Vec<Entry>,
    /// Built-in groups, keyed like `by_dn`.
    built_in: HashMap<String, Entry>,
}

impl<'a> Builder<'a> {
    fn new(schema: &'a Schema) -> Builder<'a> {
        Builder {
            schema,
            snapshot: Snapshot::default(),
            by_dn: HashMap::new(),
            by_login: HashMap::new(),
            by_primary_group: HashMap::new(),
            ids: HashSet::new(),
            group_entries: Vec::new(),
            built_in: HashMap::new(),
        }
    }

    fn add_user(&mut self, entry: &Entry) {
        let Some(id) = self.admit(entry) else { return };
        let mut problems = Vec::new();
        let user = self.schema.user(id, entry, &mut problems);
        self.report(entry, problems);
        for login in &user.logins {
            let holder = self.by_login.entry(login.clone());
            (holder.and_modify(|id| *id = None)).or_insert_with(|| Some(user.id.clone()));
        }
        if let Some(sid) = primary_group_sid(entry) {
            let members = self.by_primary_group.entry(sid).or_default();
            members.push(user.id.clone());
        }
        self.snapshot.users.push(user);
    }

    fn add_group(&mut self, entry: Entry) {
        let Some(id) = self.admit(&entry) else { return };
        let mut problems = Vec::new();
        let group = self.schema.group(id, &entry, &mut problems);
        self.report(&entry, problems);
        self.snapshot.groups.push(group);
        self.group_entries.push(entry);
    }

    fn add_built_in_group(&mut self, entry: Entry) {
        self.built_in.insert(comparison_key(&entry.dn), entry);
    }

    /// Adds a contact. An unusable one is reported only where it is a member of a group.
    fn add_contact(&mut self, entry: &Entry) {
        if let Some(contact) = self.schema.contact(entry) {
            let known = self.by_dn.entry(comparison_key(&entry.dn));
            known.or_insert_with(|| contact.id.clone());
            self.snapshot.contacts.push(contact);
        }
    }

    /// Indexes an entry by DN and returns its ID, unless the ID is missing or a duplicate.
    fn admit(&mut self, entry: &Entry) -> Option<EntryId> {
        let id = self.schema.id(entry);
        let id = id.map_err(|text| self.report(entry, vec![text])).ok()?;
        let key = comparison_key(&entry.dn);
        if self.ids.insert(id.clone()) {
            self.by_dn.insert(key, id.clone());
            return Some(id);
        }
        // Pages may repeat an entry, and a user may be its own POSIX group.
        if self.by_dn.get(&key) != Some(&id) {
            let name = &self.schema.config.id_attribute;
            let text = format!("another entry has the same {name}, {}; it must be unique", id.0);
            self.report(entry, vec![text]);
        }
        None
    }

    fn report(&mut self, entry: &Entry, problems: Vec<String>) {
        let problem = |text| EntryProblem { dn: printable(&entry.dn), text };
        let problems = problems.into_iter().map(problem);
        self.snapshot.problems.extend(problems);
    }

    async fn finish(mut self) -> Snapshot {
        for (index, entry) in std::mem::take(&mut self.group_entries).into_iter().enumerate() {
            let (members, missing) = self.resolve(Vec::new(), Some(&entry));
            let senders = self.senders(&entry);
            let group = &mut self.snapshot.groups[index];
            (group.members, group.missing_members, group.senders) = (members, missing, senders);
            // Millions of members take seconds, and sessions share this thread.
            tokio::task::yield_now().await;
        }
        self.snapshot
    }

    /// Reads a group's `sender_attributes`, whose values are names or Booleans (RFC 4517 §3.3.3).
    /// A list of names is narrower than `TRUE`, so it takes precedence.
    fn senders(&self, group: &Entry) -> Option<Senders> {
        let attributes = self.schema.config.sender_attributes.iter();
        let (flags, names): (Vec<&str>, Vec<&str>) = attributes
            .flat_map(|name| group.texts(name))
            .partition(|value| matches!(*value, "TRUE" | "FALSE"));
        match names.is_empty() {
            true => flags.contains(&"TRUE").then_some(Senders::Authenticated),
            false => Some(Senders::Listed(self.resolve(names, None).0)),
        }
    }

    /// Resolves DNs and login names, and the members of `group`. Returns the IDs, and the names
    /// that are not in the snapshot. Each built-in group is expanded once, so cycles end.
    fn resolve<'s>(
        &'s self,
        mut names: Vec<&'s str>,
        mut group: Option<&'s Entry>,
    ) -> (Vec<EntryId>, Vec<String>) {
        let (mut ids, mut missing, mut expanded) = (Vec::new(), Vec::new(), HashSet::new());
        loop {
            if let Some(group) = group.take() {
                let attributes = self.schema.config.member_attributes.iter();
                names.extend(attributes.flat_map(|name| group.texts(name)));
                let sids = group.values("objectSid");
                let primary = sids.filter_map(|sid| self.by_primary_group.get(sid));
                ids.extend(primary.flatten().cloned());
            }
            let Some(name) = names.pop() else { break };
            let (id, built_in) = if name.contains('=') {
                let key = comparison_key(name);
                (self.by_dn.get(&key), self.built_in.get(&key))
            } else {
                let holder = self.by_login.get(&name.to_lowercase());
                (holder.and_then(Option::as_ref), None)
            };
            match (id, built_in) {
                (Some(id), _) => ids.push(id.clone()),
                (None, Some(entry)) => group = expanded.insert(&entry.dn).then_some(entry),
                (None, None) => missing.push(printable(name)),
            }
        }
        ids.sort_unstable();
        ids.dedup();
        missing.sort_unstable();
        missing.dedup();
        (ids, missing)
    }
}

/// Returns the user's SID with its last part, the RID, replaced by `primaryGroupID`.
fn primary_group_sid(user: &Entry) -> Option<Vec<u8>> {
    let rid = u32::try_from(user.number("primaryGroupID")?).ok()?;
    let (domain, _) = user.values("objectSid").next()?.split_last_chunk::<4>()?;
    Some([domain, &rid.to_le_bytes()].concat())
}
