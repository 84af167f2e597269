//! Commands that manage nodes and join tokens.

use std::time::Duration;

use mailrook_kv::KvError;
use mailrook_types::{NodeId, ShardId, Timestamp};

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{
    FeatureLevels, MetaRefusal, MetaReply, NodeDescription, NodeRecord, NodeState,
    StorelessNodeRoles, key,
    reply::NAMED_MAX,
    tables::{JoinTokenRow, NodeRow, delete, put},
};

/// Maximum number of members. Every member exchanges messages with every other, so this limit means
/// a million pairs.
pub const NODES_MAX: usize = 1000;
/// Maximum length of a node's name: that of a label in a host name (RFC 1035 §2.3.4).
pub const NODE_NAME_BYTES_MAX: usize = 63;
/// Maximum length of a node's address: the longest host name, and a port.
pub const NODE_ADDRESS_BYTES_MAX: usize = 253 + 6;
/// Maximum length of a zone name.
pub const ZONE_BYTES_MAX: usize = 63;
/// Maximum number of unused join tokens.
pub const JOIN_TOKENS_MAX: usize = 100;
/// Maximum lifetime of a join token, which is as sensitive as a key of the cluster.
pub const JOIN_TOKEN_LIFE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

impl CommandHandler<'_, '_> {
    /// Registers a node's description; `front` has the roles of a node without a store.
    pub(super) fn announce_node(
        &mut self,
        new: NodeDescription,
        front: Option<StorelessNodeRoles>,
    ) -> HandlerResult {
        let new = validate_node(new)?;
        self.check_storeless_node(front)?;
        let present = self.tables().node(new.id)?;
        let mut row = match present {
            Some(row) => {
                not_a_member(&row)?;
                row
            }
            None if front.is_none() && self.tables().nodes(None, 1)?.is_empty() => {
                self.new_row(&new, None)
            }
            None => return Err(MetaRefusal::NotJoined(new.id).into()),
        };
        self.check_name(&new)?;
        self.check_levels(&new)?;
        row.record.state = match front {
            Some(roles) => {
                self.check_leaves_no_copies(&row.record)?;
                NodeState::Storeless(roles)
            }
            None if row.record.has_store() => row.record.state,
            None => NodeState::Active,
        };
        self.put_node(row, new)
    }

    /// Checks that the cluster supports nodes without the store role, and that this node has at
    /// least one other role.
    fn check_storeless_node(&self, front: Option<StorelessNodeRoles>) -> Result<(), HandlerError> {
        let Some(roles) = front else {
            return Ok(());
        };
        self.tables().cluster_settings()?.check_storeless_nodes()?;
        if roles.front || roles.proxy {
            Ok(())
        } else {
            Err(invalid("a node has at least one role"))
        }
    }

    /// Checks that a node may give up the store role.
    fn check_leaves_no_copies(&self, record: &NodeRecord) -> Result<(), HandlerError> {
        self.check_in_no_group(record)?;
        if record.has_store() {
            self.check_not_last_store(record)?;
        }
        Ok(())
    }

    pub(super) fn join_node(
        &mut self,
        secret_hash: [u8; 32],
        new: NodeDescription,
        front: Option<StorelessNodeRoles>,
    ) -> HandlerResult {
        let new = validate_node(new)?;
        self.check_storeless_node(front)?;
        if let Some(row) = self.tables().node(new.id)? {
            not_a_member(&row)?;
            // Accept a retry of the command. With another token, this is a different node, which
            // must not get this node's identity.
            return if row.joined_with == Some(secret_hash) {
                Ok(MetaReply::Node(Box::new(row.record)))
            } else {
                Err(MetaRefusal::NodeAlreadyMember(new.id).into())
            };
        }
        let token = self.tables().join_token(&secret_hash)?;
        let good = token.filter(|token| token.is_valid(self.now));
        let token = good.ok_or(MetaRefusal::NoSuchJoinToken)?;
        self.check_name(&new)?;
        self.check_levels(&new)?;
        if self.tables().members()?.len() >= NODES_MAX {
            return Err(limit(format!("a cluster has at most {NODES_MAX} nodes")));
        }

        self.put_token(JoinTokenRow { used: true, ..token });
        let mut row = self.new_row(&new, Some(secret_hash));
        if let Some(roles) = front {
            row.record.state = NodeState::Storeless(roles);
        }
        self.put_node(row, new)
    }

    fn new_row(&self, new: &NodeDescription, joined_with: Option<[u8; 32]>) -> NodeRow {
        NodeRow {
            record: NodeRecord {
                id: new.id,
                name: new.name.clone(),
                address: new.address.clone(),
                zone: new.zone.clone(),
                state: NodeState::Active,
                joined: self.now,
                levels: new.levels,
            },
            joined_with,
        }
    }

    /// Stores a node's description, and leaves the rest of its record unchanged.
    fn put_node(&mut self, mut row: NodeRow, new: NodeDescription) -> HandlerResult {
        if row.record.name != new.name {
            delete(self.view, key::node_name(&row.record.name));
        }
        put(self.view, key::node_name(&new.name), &new.id);
        row.record = NodeRecord {
            name: new.name,
            address: new.address,
            zone: new.zone,
            levels: new.levels,
            ..row.record
        };
        put(self.view, key::node(new.id), &row);
        Ok(MetaReply::Node(Box::new(row.record)))
    }

    fn check_name(&self, new: &NodeDescription) -> Result<(), HandlerError> {
        let holder = self.tables().node_by_name(&new.name)?;
        match holder.map(|row| row.record.id) {
            Some(by) if by != new.id => {
                Err(MetaRefusal::NodeNameTaken { name: new.name.clone(), by }.into())
            }
            _ => Ok(()),
        }
    }

    /// Checks that the node's version supports the cluster's feature level.
    fn check_levels(&self, new: &NodeDescription) -> Result<(), HandlerError> {
        let level = self.tables().cluster_settings()?.feature_level;
        let FeatureLevels { lowest, highest } = new.levels;
        let name = new.name.clone();
        if highest < level {
            let refusal = MetaRefusal::NodeTooOld { name, highest, level };
            return Err(refusal.into());
        }
        if lowest > level {
            let refusal = MetaRefusal::NodeTooNew { name, lowest, level };
            return Err(refusal.into());
        }
        Ok(())
    }

    /// Record of a member.
    pub(super) fn require_member(&self, id: NodeId) -> Result<NodeRow, HandlerError> {
        let row = self.tables().node(id)?;
        let row = row.ok_or(MetaRefusal::NoSuchNode(id))?;
        not_a_member(&row)?;
        Ok(row)
    }

    /// Record of a member with the store role.
    pub(super) fn require_member_with_store(&self, id: NodeId) -> Result<NodeRow, HandlerError> {
        let row = self.require_member(id)?;
        if row.record.has_store() {
            return Ok(row);
        }
        let name = &row.record.name;
        Err(invalid(format!(
            "node {name} has no store, and thus no copies: `mailrook node remove {name}` removes it at once"
        )))
    }

    pub(super) fn set_node_draining(&mut self, id: NodeId, draining: bool) -> HandlerResult {
        let mut row = self.require_member_with_store(id)?;
        row.record.state = if draining { NodeState::Draining } else { NodeState::Active };
        put(self.view, key::node(id), &row);
        Ok(MetaReply::Node(Box::new(row.record)))
    }

    pub(super) fn remove_node(&mut self, id: NodeId) -> HandlerResult {
        let row = self.tables().node(id)?;
        let row = row.ok_or(MetaRefusal::NoSuchNode(id))?;
        if !row.record.is_member() {
            return Ok(MetaReply::Node(Box::new(row.record)));
        }
        self.check_in_no_group(&row.record)?;
        self.remove_row(row)
    }

    fn check_in_no_group(&self, record: &NodeRecord) -> Result<(), HandlerError> {
        let groups = self.groups_on(record.id)?;
        if groups.is_empty() {
            return Ok(());
        }
        Err(MetaRefusal::NodeInUse {
            name: record.name.clone(),
            count: u32::try_from(groups.len()).unwrap_or(u32::MAX),
            groups: groups.into_iter().take(NAMED_MAX).collect(),
        }
        .into())
    }

    /// Checks that another member has the store role.
    fn check_not_last_store(&self, record: &NodeRecord) -> Result<(), HandlerError> {
        let members = self.tables().members()?;
        let mut others = members.iter().filter(|other| other.id != record.id);
        if others.any(NodeRecord::has_store) {
            return Ok(());
        }
        Err(MetaRefusal::LastStoreNode(record.name.clone()).into())
    }

    /// Removes a node although placement records list it. Those records stay until its replicas are
    /// replaced, and no new record lists it.
    pub(super) fn remove_lost_node(&mut self, id: NodeId) -> HandlerResult {
        let row = self.tables().node(id)?;
        let row = row.ok_or(MetaRefusal::NoSuchNode(id))?;
        if !row.record.is_member() {
            return Ok(MetaReply::Node(Box::new(row.record)));
        }
        self.remove_row(row)
    }

    fn remove_row(&mut self, mut row: NodeRow) -> HandlerResult {
        if row.record.has_store() {
            self.check_not_last_store(&row.record)?;
        }
        let name = &row.record.name;
        // Its replacement may get the same name.
        delete(self.view, key::node_name(name));
        row.record.state = NodeState::Removed { at: self.now };
        put(self.view, key::node(row.record.id), &row);
        Ok(MetaReply::Node(Box::new(row.record)))
    }

    fn groups_on(&self, id: NodeId) -> Result<Vec<ShardId>, KvError> {
        let placed = self.tables().recorded_placements()?.into_iter();
        let there = placed.filter(|record| record.replicas.contains(&id));
        Ok(there.map(|record| record.shard).collect())
    }

    pub(super) fn add_join_token(
        &mut self,
        secret_hash: [u8; 32],
        expires: Timestamp,
    ) -> HandlerResult {
        if self.tables().join_token(&secret_hash)?.is_some() {
            return Ok(MetaReply::Done);
        }
        if expires <= self.now {
            return Err(invalid("the join token would have expired already"));
        }
        if expires > self.now.saturating_add(JOIN_TOKEN_LIFE_MAX) {
            let days = JOIN_TOKEN_LIFE_MAX.as_secs() / (24 * 3600);
            return Err(limit(format!("a join token is good for at most {days} days")));
        }
        let (gone, kept): (Vec<_>, Vec<_>) =
            self.tables().join_tokens()?.into_iter().partition(|token| token.expires <= self.now);
        if kept.iter().filter(|token| !token.used).count() >= JOIN_TOKENS_MAX {
            return Err(limit(format!(
                "at most {JOIN_TOKENS_MAX} join tokens may wait to be used"
            )));
        }
        for token in gone {
            delete(self.view, key::join_token(&token.secret_hash));
        }
        self.put_token(JoinTokenRow { secret_hash, expires, used: false });
        Ok(MetaReply::Done)
    }

    /// Marks all tokens as used, so that a delayed retry cannot add one again.
    pub(super) fn revoke_join_tokens(&mut self) -> Result<(), KvError> {
        for token in self.tables().join_tokens()? {
            self.put_token(JoinTokenRow { used: true, ..token });
        }
        Ok(())
    }

    fn put_token(&mut self, token: JoinTokenRow) {
        put(self.view, key::join_token(&token.secret_hash), &token);
    }
}

fn not_a_member(row: &NodeRow) -> Result<(), MetaRefusal> {
    if row.record.is_member() { Ok(()) } else { Err(MetaRefusal::NodeRemoved(row.record.id)) }
}

/// Checks a node's description, and converts its name to lower case.
fn validate_node(mut new: NodeDescription) -> Result<NodeDescription, HandlerError> {
    new.name.make_ascii_lowercase();
    if new.id.0 == 0 {
        return Err(invalid("no node has the id 0"));
    }
    if !is_name(&new.name) {
        return Err(invalid(format!(
            "a node's name has 1 to {NODE_NAME_BYTES_MAX} letters, digits, dots and hyphens, with a letter or digit at both ends"
        )));
    }
    if !is_address(&new.address) {
        return Err(invalid("a node's address is a host and a port: host:port"));
    }
    if !is_zone(&new.zone) {
        return Err(invalid(format!(
            "a zone has at most {ZONE_BYTES_MAX} letters, digits and ._/-"
        )));
    }
    let FeatureLevels { lowest, highest } = new.levels;
    if lowest == 0 || lowest > highest {
        return Err(invalid("feature levels start at 1 and do not go down"));
    }
    Ok(new)
}

fn is_name(name: &str) -> bool {
    let alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    bytes.len() <= NODE_NAME_BYTES_MAX
        && alphanumeric(bytes.first())
        && alphanumeric(bytes.last())
        && made_of(name, b".-")
}

fn is_zone(zone: &str) -> bool {
    zone.len() <= ZONE_BYTES_MAX && made_of(zone, b"._/-")
}

/// Checks the syntax of a node address by its characters only. A library's parser may change
/// between versions, and all replicas must reach the same result.
fn is_address(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let is_port = (1..=5).contains(&port.len())
        && port.bytes().all(|byte| byte.is_ascii_digit())
        && port.parse::<u16>().is_ok_and(|port| port > 0);
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_host = match bracketed {
        Some(host) => host.contains(':') && made_of(host, b":."),
        None => !host.is_empty() && made_of(host, b".-_"),
    };
    address.len() <= NODE_ADDRESS_BYTES_MAX && is_port && is_host
}

/// True if the text has only ASCII letters, digits and `others`.
fn made_of(text: &str, others: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
}
