//! `mailrook session …`

use clap::Subcommand;
use mailrook_admin_api::{
    AdminCall, AdminRequest, BrowserSessionInfo, Pages, SessionDetail, SessionInfo, SessionPage,
    SessionProtocol, SessionStall, SessionsEnded, UnreachedNode, format_duration_ms,
};
use mailrook_types::{Address, Domain, ShardId};

use super::{
    CliError, Context,
    output::{escaped, human_bytes, shard_name, table},
};

/// Subcommands of `mailrook session`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List connections by node, oldest first, followed by browser logins
    #[command(
        after_help = "Examples:\n  mailrook session list\n  mailrook session list --account alice@example.org\n  \
         mailrook session list --node mail1 --protocol imap --json\n\nA session ID is the node \
         name followed by the ID in that node's log. Unreachable nodes are reported on standard \
         error."
    )]
    List {
        /// Filter by account
        #[arg(long = "account", value_parser = Address::parse, value_name = "ADDRESS", conflicts_with = "domain")]
        user: Option<Address>,
        /// Filter by the user's domain
        #[arg(long, value_parser = Domain::parse)]
        domain: Option<Domain>,
        /// Filter by node
        #[arg(long)]
        node: Option<String>,
        /// Filter by protocol
        #[arg(long, value_enum)]
        protocol: Option<SessionProtocol>,
    },
    /// Show a session, including stalls caused by failovers and account moves
    #[command(
        after_help = "Example:\n  mailrook session show mail1-5kx0c2m9rt\n\nUse the ID from `mailrook session \
         list`. An ID from a log, without the node name, is looked up on all nodes."
    )]
    Show {
        /// Session ID
        id: String,
    },
    /// Close a session, or all sessions of a user including browser logins; clients may log in
    /// again
    #[command(
        after_help = "Examples:\n  mailrook session kill mail1-5kx0c2m9rt\n  mailrook session kill --account \
         alice@example.org --reason \"your password was changed\"\n\nA command in progress may \
         finish first; after five seconds (one second with --account) the connection is dropped. To \
         prevent\nnew logins, use `mailrook account disable` or `mailrook account \
         lockout`.\nExits with status 3 if a node that may have matching sessions is unreachable."
    )]
    Kill {
        /// Session ID
        #[arg(required_unless_present = "user", conflicts_with = "user")]
        id: Option<String>,
        /// Close all sessions of this account
        #[arg(long = "account", value_parser = Address::parse, value_name = "ADDRESS")]
        user: Option<Address>,
        /// Reason to send to the client
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List { user, domain, node, protocol } => {
            list(context, AdminRequest::session_list(user, domain, node, protocol, None))
        }
        Command::Show { id } => show(id, context),
        Command::Kill { id, user, reason } => {
            kill(AdminRequest::session_kill(id, user, reason), context)
        }
    }
}

fn list(context: &Context, first: AdminCall<SessionPage>) -> Result<(), CliError> {
    let (mut all, mut pages) = (SessionPage::default(), Pages::new(first));
    while let Some(page) = context.next_page(&mut pages)? {
        all.sessions.extend(page.sessions);
        all.unreached.extend(page.unreached);
        all.browsers.extend(page.browsers);
        all.browsers_incomplete = all.browsers_incomplete.or(page.browsers_incomplete);
    }
    context.output.print(&all, || {
        let rows: Vec<_> = all.sessions.iter().map(row).collect();
        let heads = [
            "ID", "USER", "SERVICE", "CLIENT", "TLS", "SINCE", "ACTIVITY", "SHARD", "LEADER",
            "RESUMED",
        ];
        let connections = table(&heads, &rows, "No matching clients are connected.");
        if all.browsers.is_empty() {
            return connections;
        }
        let rows: Vec<_> = all.browsers.iter().map(browser_row).collect();
        let heads = ["ID", "USER", "CLIENT", "SINCE", "LAST USE", "BROWSER"];
        format!("{}\n\n{}", connections.trim_end(), table(&heads, &rows, ""))
    });
    if let Some(why) = &all.browsers_incomplete {
        context.output.warn(&format!("the list of browser sessions is incomplete: {why}"));
    }
    if let Some(text) = missing(&all.unreached, "unreachable nodes:") {
        context.output.warn(&text);
    }
    Ok(())
}

fn row(session: &SessionInfo) -> Vec<String> {
    let shard = session.shard.map(|shard| shard_name(ShardId(shard)));
    vec![
        session.id.clone(),
        session.user.clone().unwrap_or("-".to_owned()),
        session.service.clone(),
        client(session),
        if session.tls { "yes" } else { "no" }.to_owned(),
        session.since.clone(),
        session.doing(),
        shard.unwrap_or("-".to_owned()),
        session.leader.clone().unwrap_or("-".to_owned()),
        session.resumed.to_string(),
    ]
}

fn client(session: &SessionInfo) -> String {
    match &session.originating_ip {
        Some(named) => format!("{} for {named}", session.peer),
        None => session.peer.clone(),
    }
}

fn browser_row(session: &BrowserSessionInfo) -> Vec<String> {
    vec![
        session.id.clone(),
        session.user.clone(),
        session.peer.clone().unwrap_or("-".to_owned()),
        session.since.clone(),
        session.last_used.clone(),
        session.device.clone(),
    ]
}

/// Lists the unreachable nodes under the heading `what`; `None` if there are none.
fn missing(unreached: &[UnreachedNode], what: &str) -> Option<String> {
    if unreached.is_empty() {
        return None;
    }
    let lines = unreached.iter().map(|node| format!("\n  {}: {}", node.node, node.why));
    Some(format!("{what}{}", lines.collect::<String>()))
}

fn show(id: String, context: &Context) -> Result<(), CliError> {
    let detail = context.send(AdminRequest::session_show(id))?;
    context.output.print(&detail, || text(&detail));
    Ok(())
}

fn text(detail: &SessionDetail) -> String {
    let session = &detail.session;
    let shard = match (session.shard, &session.leader) {
        (Some(shard), Some(leader)) => format!("{}, led by {leader}", shard_name(ShardId(shard))),
        (Some(shard), None) => format!("{}, leader unknown", shard_name(ShardId(shard))),
        (None, _) => "-".to_owned(),
    };
    let resumed = format!("{} commands, {} requests retried", session.resumed, session.replayed);
    let lines = [
        ("Session", session.id.clone()),
        ("User", session.user.clone().unwrap_or("-".to_owned())),
        ("Service", session.service.clone()),
        ("Client", client(session)),
        ("TLS", if session.tls { "yes" } else { "no" }.to_owned()),
        ("Since", session.since.clone()),
        ("Activity", escaped(&session.doing())),
        ("Shard", shard),
        (
            "Traffic",
            format!(
                "{} received, {} sent",
                human_bytes(session.received_bytes),
                human_bytes(session.sent_bytes)
            ),
        ),
        ("Resumed", resumed),
    ];
    let lines = lines.iter().map(|(name, value)| format!("{name:<9}{value}\n"));
    let rows: Vec<_> = detail.stalls.iter().map(stall).collect();
    let heads =
        ["AT", "COMMAND", "CAUSE", "SHARD", "BEFORE", "AFTER", "STALLED", "REPLAYS", "OUTCOME"];
    format!(
        "{}\n{}",
        lines.collect::<String>(),
        table(&heads, &rows, "The session has never stalled.")
    )
}

fn stall(stall: &SessionStall) -> Vec<String> {
    let or_none = |text: &Option<String>| text.clone().unwrap_or("-".to_owned());
    vec![
        stall.at.clone(),
        or_none(&stall.command),
        stall.cause.clone(),
        shard_name(ShardId(stall.shard)),
        or_none(&stall.leader_before),
        or_none(&stall.leader_after),
        format_duration_ms(stall.stalled_ms),
        stall.replays.to_string(),
        stall.outcome.clone(),
    ]
}

fn kill(request: AdminCall<SessionsEnded>, context: &Context) -> Result<(), CliError> {
    let ended = context.send(request)?;
    context.output.print(&ended, || told(&ended));
    undone(&ended).map_or(Ok(()), |text| Err(CliError::Unreachable(text)))
}

/// Lists the unreachable nodes, where sessions that should have been closed may still be open.
pub(super) fn undone(ended: &SessionsEnded) -> Option<String> {
    let nodes: Vec<_> = ended.unreached.iter().map(|node| &*node.node).collect();
    let nodes = nodes.join(", ");
    let what = format!("sessions on {nodes} may still be open; unreachable nodes:");
    missing(&ended.unreached, &what)
}

fn told(ended: &SessionsEnded) -> String {
    match (ended.ended, ended.ids.as_slice()) {
        (0, _) if ended.unreached.is_empty() => "There is no such session.".to_owned(),
        (0, _) => "There is no such session on the reachable nodes.".to_owned(),
        (1, [id]) => format!("Closing session {id}."),
        (count, ids) => format!("Closing {count} sessions:\n  {}", ids.join("\n  ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> SessionInfo {
        SessionInfo {
            backend: None,
            id: "mail1-5kx0c2m9rt".to_owned(),
            node: "mail1".to_owned(),
            service: "imaps".to_owned(),
            peer: "192.0.2.7:52144".to_owned(),
            originating_ip: None,
            tls: true,
            user: Some("alice@example.org".to_owned()),
            since: "2026-03-01T08:00:00Z".to_owned(),
            mailbox: Some("INBOX".to_owned()),
            command: Some("IDLE".to_owned()),
            lasting_ms: 312_000,
            shard: Some(3),
            leader: Some("mail2".to_owned()),
            received_bytes: 4_100,
            sent_bytes: 1_200_000,
            resumed: 1,
            replayed: 2,
            ended: None,
        }
    }

    #[test]
    fn a_session_is_shown_with_its_story() {
        let detail = SessionDetail {
            session: session(),
            stalls: vec![SessionStall {
                at: "2026-03-01T09:12:03Z".to_owned(),
                command: Some("UID FETCH".to_owned()),
                cause: "fail-over".to_owned(),
                shard: 3,
                leader_before: Some("mail3".to_owned()),
                leader_after: Some("mail2".to_owned()),
                stalled_ms: 143,
                replays: 2,
                outcome: "done".to_owned(),
            }],
        };
        let text = text(&detail);
        for part in [
            "Session  mail1-5kx0c2m9rt\n",
            "Activity INBOX: IDLE for 5m\n",
            "Shard    3, led by mail2\n",
            "Traffic  4.1 KB received, 1.2 MB sent\n",
            "UID FETCH  fail-over",
            "143ms",
        ] {
            assert!(text.contains(part), "{part:?} in {text}");
        }
        let quiet = SessionDetail { stalls: Vec::new(), ..detail };
        assert!(super::text(&quiet).ends_with("The session has never stalled."));
    }

    #[test]
    fn who_does_not_answer_is_named() {
        let unreached = [UnreachedNode {
            node: "mail3".to_owned(),
            why: "the node is not connected".to_owned(),
        }];
        let said = missing(&unreached, "unreachable nodes:");
        let text = "unreachable nodes:\n  mail3: the node is not connected";
        assert_eq!(said.as_deref(), Some(text));
        assert_eq!(missing(&[], "unreachable nodes:"), None);
        let ended = |ids: &[&str], unreached: &[UnreachedNode]| SessionsEnded {
            ended: ids.len() as u64,
            ids: ids.iter().map(|id| (*id).to_owned()).collect(),
            unreached: unreached.to_vec(),
        };
        let one = ended(&["mail1-5kx0c2m9rt"], &unreached);
        assert_eq!(told(&one), "Closing session mail1-5kx0c2m9rt.");
        assert_eq!(told(&ended(&[], &[])), "There is no such session.");
        assert!(told(&ended(&[], &unreached)).ends_with("on the reachable nodes."));
        assert_eq!(undone(&ended(&[], &[])), None);
        let text = undone(&one).unwrap();
        assert!(text.starts_with("sessions on mail3 may still be open"), "{text}");
    }
}
