//! The leader of each account's shard in a cluster of `mailrook dev`.

use std::io;
use std::time::Duration;

use mailrook_tests::cluster::View;
use mailrook_tests::harness::{Node, wait_until};

const BALANCE_TIMEOUT: Duration = Duration::from_secs(90);

/// Role of a client's node in the shard of its account.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// IMAP port of a node in this role, by account index. It first waits until leaderships are
/// balanced, because the controller transfers them until then.
pub(crate) fn imap_ports(cluster: &Node, role: Role) -> io::Result<Vec<u16>> {
    let (nodes, mut view) = (&cluster.info().nodes, View::default());
    let names: Vec<_> = nodes
        .iter()
        .map(|node| format!("node{}", node.id))
        .collect();
    wait_until(BALANCE_TIMEOUT, "balanced leaderships", || {
        let status = cluster.json_at(0, &["status"]);
        view = status
            .and_then(|status| View::of(&status))
            .unwrap_or_default();
        let led_by = |name| {
            view.groups
                .iter()
                .filter(|group| group.leader.as_ref() == Some(name))
                .count()
        };
        let share = view.groups.len().div_ceil(nodes.len());
        view.missing(nodes.len()).is_none() && names.iter().all(|name| led_by(name) <= share)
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
