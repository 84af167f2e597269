//! Admin operations that must not affect any guarantee. `admin-operations.toml` lists them.

use std::{io, sync::LazyLock};

use serde::Deserialize;
use serde_json::Value;

use super::{Turn, not_applicable};
use crate::{checker::Circumstance, world::program::call};

/// Content of `admin-operations.toml`.
#[derive(Deserialize)]
pub struct Operations {
    #[serde(rename = "chore")]
    pub chores: Vec<Chore>,
}

/// Requests that are sent in turn, until one fails.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Chore {
    needs: Option<Need>,
    /// ID of each operation, and its body.
    pub calls: Vec<(String, String)>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Need {
    Cluster,
    Backup,
    Cold,
}

const FILE: &str = include_str!("../../admin-operations.toml");

/// The chores of the file.
pub static OPERATIONS: LazyLock<Operations> =
    LazyLock::new(|| toml::from_str(FILE).expect("admin-operations.toml is valid"));

/// Does a random chore.
pub fn run(turn: &mut Turn) -> io::Result<String> {
    let plan = &turn.world.plan;
    let chores = Vec::from_iter(OPERATIONS.chores.iter().filter(|chore| match chore.needs {
        Some(Need::Cluster) => plan.nodes > 1,
        Some(Need::Backup) => plan.has_backup,
        Some(Need::Cold) => plan.has_cold_tier,
        None => true,
    }));
    let chore = *turn.chance.pick(&chores).ok_or_else(not_applicable)?;
    let (number, mut reply) = (turn.chance.range(0, 1_000_000).to_string(), Value::Null);
    for (operation, body) in &chore.calls {
        let body = body.replace("{account}", &turn.address()).replace("{node}", &turn.node.name());
        let body = with_reply(serde_json::from_str(&body.replace("{n}", &number))?, &reply);
        match operation.as_str() {
            "mailbox-move" | "rebalance" => turn.note(Circumstance::AccountMove),
            "cluster-rotate-ca" => turn.note(Circumstance::CaRotation),
            "mailbox-share" => turn.world.ledger().accounts[turn.account].was_shared = true,
            _ => {}
        }
        let result = call(&turn.node, operation, &body).json();
        reply = result.map_err(|error| io::Error::other(format!("{operation}: {error}")))?;
        turn.world.reach(&format!("chore: {operation}"));
    }
    Ok(Vec::from_iter(chore.calls.iter().map(|(operation, _)| operation.as_str())).join(", "))
}

/// Replaces each string `{reply/POINTER}` by that part of the previous reply.
fn with_reply(body: Value, reply: &Value) -> Value {
    match body {
        Value::Array(items) => items.into_iter().map(|item| with_reply(item, reply)).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, it)| (name, with_reply(it, reply))).collect()
        }
        _ => {
            let pointer =
                body.as_str().and_then(|text| text.strip_prefix("{reply")?.strip_suffix('}'));
            pointer.and_then(|pointer| reply.pointer(pointer).cloned()).unwrap_or(body)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use mailrook_admin_api::Operation;

    use super::*;

    #[derive(Deserialize)]
    struct Others {
        followed: Vec<String>,
        /// Operations by the reason.
        excluded: BTreeMap<String, Vec<String>>,
    }

    #[test]
    fn each_operation_that_writes_is_generated_or_excluded() {
        let Others { followed, excluded } = toml::from_str(FILE).unwrap();
        let calls = OPERATIONS.chores.iter().flat_map(|chore| &chore.calls);
        let mut listed = BTreeSet::from_iter(calls.map(|(id, _)| id.as_str()));
        listed.extend(followed.iter().map(String::as_str));
        for id in excluded.values().flatten() {
            assert!(listed.insert(id), "{id} is excluded, and listed elsewhere");
        }
        let unknown = Vec::from_iter(listed.iter().filter(|id| Operation::find(id).is_none()));
        assert!(unknown.is_empty(), "no such operations: {unknown:?}");
        let writing = mailrook_admin_api::OPERATIONS.iter().filter(|it| !it.is_read_only);
        let missing = Vec::from_iter(writing.map(|it| it.id).filter(|id| !listed.contains(id)));
        assert!(missing.is_empty(), "add to admin-operations.toml: {missing:?}");
    }
}
