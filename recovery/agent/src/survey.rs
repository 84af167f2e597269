//! The state of all nodes, and the check of the operator's list of lost ones.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use mailrook_types::refers_to_node;
use mailrook_types::{NodeId, Timestamp};

use crate::{
    Member, NodeDescription, PlanRecord, RESTART_WINDOW, RecoveryChannel, RecoveryError, Reply,
    Request, Response, Stage,
};

/// Answers of all members that any of them knows.
pub struct Survey<'a> {
    channel: &'a dyn RecoveryChannel,
    /// Names that the operator has given.
    pub(crate) named: &'a [String],
    /// Node on which the command runs.
    pub local: NodeId,
    /// All members.
    pub members: BTreeMap<NodeId, Member>,
    /// Members that have answered.
    pub nodes: BTreeMap<NodeId, NodeDescription>,
    /// Silent members that are named, here or in a prepared plan.
    pub lost: BTreeMap<NodeId, Member>,
    /// True if a group without an intact replica may go on from a damaged one.
    pub accepts_damage: bool,
    /// Last takeover for which the local node has given up its replicas, and with them their terms.
    pub yielded: u64,
    /// Each of those that answers another node, with that node.
    pub(crate) answering: BTreeMap<NodeId, NodeId>,
}

impl<'a> Survey<'a> {
    /// Asks all nodes, and changes nothing. `named` are the nodes that the operator declares lost.
    ///
    /// # Errors
    /// Fails if the local node is silent, or if any node runs but does not describe itself.
    pub async fn take(
        channel: &'a dyn RecoveryChannel,
        named: &'a [String],
    ) -> Result<Survey<'a>, RecoveryError> {
        let own = description(channel.call(Request::Describe).await)?;
        let mut survey = Survey {
            channel,
            named,
            local: own.id,
            members: BTreeMap::new(),
            nodes: BTreeMap::from([(own.id, own)]),
            lost: BTreeMap::new(),
            accepts_damage: false,
            yielded: 0,
            answering: BTreeMap::new(),
        };
        let mut asked = BTreeSet::from([survey.local]);
        loop {
            survey.members = survey.known_members();
            let next =
                Vec::from_iter(survey.members.keys().copied().filter(|id| asked.insert(*id)));
            if next.is_empty() {
                break;
            }
            let replies =
                join_all(next.iter().map(|id| survey.relay(*id, Request::Describe))).await;
            for (id, reply) in next.into_iter().zip(replies) {
                match description(reply) {
                    Ok(node) => drop(survey.nodes.insert(id, node)),
                    Err(RecoveryError::Silent(_)) => {}
                    Err(error) => return Err(survey.explain(id, error)),
                }
            }
        }
        survey.nodes.retain(|id, _| survey.members.contains_key(id));
        survey.find_lost().await?;
        Ok(survey)
    }

    /// Refuses unless exactly the silent nodes are named.
    ///
    /// # Errors
    /// Says what the operator must correct.
    pub fn check_lost(&self) -> Result<(), RecoveryError> {
        let refuse = |text| Err(RecoveryError::Failed(format!("{text}. Nothing was recovered")));
        for name in self.named {
            let is_it = |other: &String| refers_to_node(name, other);
            let members = self.members.iter().filter(|(_, member)| is_it(&member.name));
            let member = members.max_by_key(|(id, _)| self.nodes.contains_key(id));
            // A repeated command finds the node removed, or its successor running.
            let mut declared = self.records().flat_map(|of| {
                // The node of a pair may return while the command still runs.
                let is_recent = Timestamp::now().distance(of.changed) < RESTART_WINDOW;
                let is_decided = is_recent && of.decision.is_some();
                of.lost.values().chain(of.plan.lost.values().filter(move |_| is_decided))
            });
            let is_done = declared.any(|of| is_it(&of.name));
            let is_removed = self.nodes.values().flat_map(|of| of.removed.values()).any(is_it);
            match member {
                Some((id, _)) if self.nodes.contains_key(id) && !is_done => {
                    return refuse(format!(
                        "{name} is running, so it is not lost: leave it out of --lost, or switch it \
                         off"
                    ));
                }
                None if !is_removed => {
                    let all = self.names(self.members.keys());
                    return refuse(format!("there is no node {name}; the nodes are {all}"));
                }
                _ => {}
            }
        }
        if let Some((lost, by)) = self.answering.first_key_value() {
            return refuse(format!(
                "{} answers {}, so it is not lost: repair the network, or switch it off",
                self.names([lost]),
                self.names([by])
            ));
        }
        let unnamed = self.names(&self.unnamed_silent());
        if unnamed.is_empty() {
            return Ok(());
        }
        let silent = self.members.keys().filter(|id| !self.nodes.contains_key(id));
        refuse(format!(
            "no answer from {unnamed}. Start whatever can still run. Machines that are lost for good \
             must be switched off; then add --lost {}",
            self.names(silent).replace(", ", ",")
        ))
    }

    /// Lists the names of members, in alphabetical order.
    pub fn names<'i>(&self, ids: impl IntoIterator<Item = &'i NodeId>) -> String {
        let members = ids.into_iter().filter_map(|id| self.members.get(id));
        let names = BTreeSet::from_iter(members.map(|member| member.name.as_str()));
        Vec::from_iter(names).join(", ")
    }

    /// Latest plans of the nodes that have answered.
    pub fn records(&self) -> impl Iterator<Item = &PlanRecord> {
        self.nodes.values().filter_map(|node| node.record.as_ref())
    }

    /// Record of a plan that waits for its decision on some node.
    pub fn prepared(&self) -> Option<&PlanRecord> {
        self.records().find(|record| record.stage == Stage::Prepared)
    }

    /// True if some node has a decided plan that it has yet to apply.
    pub fn is_decided(&self) -> bool {
        self.records().any(|record| record.stage == Stage::Decided)
    }

    pub(crate) fn unnamed_silent(&self) -> BTreeSet<NodeId> {
        let is_unnamed = |id: &NodeId| !self.nodes.contains_key(id) && !self.lost.contains_key(id);
        self.members.keys().copied().filter(is_unnamed).collect()
    }

    /// Reads each answering node's [file of positions](crate::RecoveryFiles::positions_path) for `lost`.
    ///
    /// # Errors
    /// Fails if one of them no longer answers.
    pub async fn noted_positions(&self, lost: NodeId) -> Result<Vec<Vec<u8>>, RecoveryError> {
        let mut files = Vec::new();
        for node in self.nodes.keys() {
            match self.relay(*node, Request::ReadPositions { lost }).await {
                Ok(Response::Page(file)) => files.push(file),
                Ok(_) | Err(RecoveryError::Unsupported) => {}
                Err(error) => return Err(self.explain(*node, error)),
            }
        }
        Ok(files)
    }

    /// Sends a request to a member.
    pub(crate) async fn ask(&self, node: NodeId, request: Request) -> Reply {
        self.relay(node, request).await.map_err(|error| self.explain(node, error))
    }

    async fn relay(&self, node: NodeId, request: Request) -> Reply {
        if node == self.local {
            return self.channel.call(request).await;
        }
        let address = self.members.get(&node).map(|of| of.address.clone()).unwrap_or_default();
        self.channel.call(request.relayed(node, address)).await
    }

    fn explain(&self, node: NodeId, error: RecoveryError) -> RecoveryError {
        let text = format!("{}: {error}", self.names([&node]));
        match error {
            RecoveryError::Conflict => error,
            RecoveryError::Disowned => RecoveryError::Failed(format!(
                "{text}, so this node is no member any more. Give its data directory to `mailrook \
                 recover --merge` on a member, and join it again with an empty one"
            )),
            _ if error.is_temporary() => RecoveryError::Interrupted(text),
            _ => RecoveryError::Failed(text),
        }
    }

    fn known_members(&self) -> BTreeMap<NodeId, Member> {
        let mut members = BTreeMap::new();
        // A voter may have joined too late for any list of members.
        for id in self.nodes.values().flat_map(|node| &node.replicas).flat_map(|of| &of.voters) {
            members.insert(*id, Member { name: id.to_string(), address: String::new() });
        }
        self.nodes.values().for_each(|node| members.extend(node.members.clone()));
        members.retain(|id, _| self.nodes.values().all(|node| !node.removed.contains_key(id)));
        members
    }

    /// Selects the silent nodes that are named, and has every other node try to reach them.
    async fn find_lost(&mut self) -> Result<(), RecoveryError> {
        let mut lost = self.members.clone();
        lost.retain(|id, member| {
            let is_named = self.named.iter().any(|name| refers_to_node(name, &member.name));
            let is_planned = self.prepared().is_some_and(|of| of.plan.lost.contains_key(id));
            !self.nodes.contains_key(id) && (is_named || is_planned)
        });
        let others = self.nodes.keys().filter(|by| **by != self.local);
        let pairs = Vec::from_iter(others.flat_map(|by| lost.keys().map(|id| (*id, *by))));
        let probe = |(to, by): &(NodeId, NodeId)| {
            self.ask(*by, Request::Probe { to: *to, address: lost[to].address.clone() })
        };
        let replies = join_all(Vec::from_iter(pairs.iter().map(probe))).await;
        for ((id, by), reply) in pairs.into_iter().zip(replies) {
            if !matches!(reply?, Response::Answers(false)) {
                self.answering.insert(id, by);
            }
        }
        self.lost = lost;
        Ok(())
    }
}

pub(crate) fn description(reply: Reply) -> Result<NodeDescription, RecoveryError> {
    match reply? {
        Response::Description(node) => Ok(*node),
        _ => Err(RecoveryError::failed("unexpected response")),
    }
}
