//! Reads all users and groups over one connection, and resolves group members to IDs.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use crate::{
    EntryId, EntryProblem, Snapshot,
    connection::{Connection, within},
    dn::comparison_key,
    entry::{Entry, printable},
    reply::{Failure, FailureKind},
    schema::Schema,
};

/// Reads a snapshot, leaving its server URL unset. `timeout` applies to each request.
pub(crate) async fn read(
    connection: &mut Connection,
    schema: &Schema,
    timeout: Duration,
) -> Result<Snapshot, Failure> {
    let mut builder = Builder::new(schema);
    let add_user = |entry: Entry| builder.add_user(&entry);
    connection
        .list(&schema.users(""), timeout, add_user)
        .await?;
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
    Ok(builder.finish().await)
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
            let text = format!(
                "another entry has the same {name}, {}; it must be unique",
                id.0
            );
            self.report(entry, vec![text]);
        }
        None
    }

    fn report(&mut self, entry: &Entry, problems: Vec<String>) {
        let problem = |text| EntryProblem {
            dn: printable(&entry.dn),
            text,
        };
        let problems = problems.into_iter().map(problem);
        self.snapshot.problems.extend(problems);
    }

    async fn finish(mut self) -> Snapshot {
        for (index, entry) in std::mem::take(&mut self.group_entries)
            .into_iter()
            .enumerate()
        {
            self.snapshot.groups[index].members = self.members(&entry);
            // Millions of members take seconds, and sessions share this thread.
            tokio::task::yield_now().await;
        }
        self.snapshot
    }

    /// Resolves the members of a group. Those outside the snapshot, such as computers and users
    /// without mail, are left out.
    fn members(&self, group: &Entry) -> Vec<EntryId> {
        let resolve = |member: &str| match member.contains('=') {
            true => self.by_dn.get(&comparison_key(member)),
            false => self.by_login.get(&member.to_lowercase())?.as_ref(),
        };
        let listed = self.schema.config.member_attributes.iter();
        let listed = listed
            .flat_map(|name| group.texts(name))
            .filter_map(resolve);
        let sids = group.values("objectSid");
        let primary = sids.filter_map(|sid| self.by_primary_group.get(sid));
        let mut members: Vec<EntryId> = listed.chain(primary.flatten()).cloned().collect();
        members.sort_unstable();
        members.dedup();
        members
    }
}

/// Returns the user's SID with its last part, the RID, replaced by `primaryGroupID`.
fn primary_group_sid(user: &Entry) -> Option<Vec<u8>> {
    let rid = u32::try_from(user.number("primaryGroupID")?).ok()?;
    let (domain, _) = user.values("objectSid").next()?.split_last_chunk::<4>()?;
    Some([domain, &rid.to_le_bytes()].concat())
}
