//! The leader of each account's shard in a cluster of `mailrook dev`.

use std::io;
use std::time::Duration;

use mailrook_tests::cluster::View;
use mailrook_tests::harness::{Node, wait_until};

pub(crate) const BALANCE_TIMEOUT: Duration = Duration::from_secs(90);

/// Role of a client's node in the shard of its account.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// True if every group has a replica on each of the `nodes`, and none of them leads more than its
/// share.
pub(crate) fn is_balanced(view: &View, nodes: usize) -> bool {
    let led_by = |name: &String| {
        let groups = view.groups.iter();
        groups.filter(|group| group.leader.as_ref() == Some(name)).count()
    };
    let share = view.groups.len().div_ceil(nodes);
    view.missing(nodes).is_none() && view.nodes.iter().all(|node| led_by(&node.name) <= share)
}

/// IMAP port of a node in this role, by account index. It first waits until leaderships are
/// balanced, because the controller transfers them until then.
pub(crate) fn imap_ports(cluster: &Node, role: Role) -> io::Result<Vec<u16>> {
    let (nodes, mut view) = (&cluster.info().nodes, View::default());
    let names: Vec<_> = nodes.iter().map(|node| format!("node{}", node.id)).collect();
    wait_until(BALANCE_TIMEOUT, "balanced leaderships", || {
        let status = cluster.json_at(0, &["status"]);
        view = status.and_then(|status| View::of(&status)).unwrap_or_default();
        is_balanced(&view, nodes.len())
    })?;
    let listed = cluster.json_at(0, &["account", "list"])?;
    let port = |user: &str| {
        let account = listed.as_array()?.iter().find(|it| it["user"] == user)?;
        let leader = view.leader_of(account["shard"].as_u64()? as u32)?;
        let leader = names.iter().position(|name| name == leader)?;
        Some(match role {
            Role::Leader => nodes[leader].ports.imap,
            Role::Follower => nodes[(leader + 1) % nodes.len()].ports.imap,
        })
    };
    let users = cluster.info().accounts.iter().map(|account| &account.user);
    users
        .map(|user| port(user).ok_or_else(|| io::Error::other(format!("no leader for {user}"))))
        .collect()
}
