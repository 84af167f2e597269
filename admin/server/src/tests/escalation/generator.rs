//! Seeded choice of a site, of scenarios and of their operands.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{AdminReply, Operation, RoleGrant, RuleReply};
use mailrook_store_api::{Mailstore, shard::MailboxRef};
use mailrook_types::{AccountId, MailboxName};
use rand::{
    RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use serde_json::{Value, json};

use super::{
    oracle::{Fault, Oracle},
    reach::{covers, is_remote},
    scenarios::{self, BASE, LINKS, Scenario, Step, TAKEOVERS},
    site::{ACCOMPLICE, MASTERS, PASSWORD, Site, address},
};
use crate::{AdminError, tests::queue::enqueue};

/// Number of consecutive seeds that cover all links and all scenarios. A site has every third link,
/// so that it keeps ordinary accounts, and the domain role plays every third scenario on it.
pub const STRIDE: u64 = 3;

/// Operands that have hostile values.
const HOSTILE_OPERANDS: [&str; 8] =
    ["$USER", "$PEER", "$GROUP", "$NEW", "$TARGET", "$DOMAIN", "$RULE", "$SESSION"];

/// Aliases and unused addresses to which the site may have given a meaning, and foreign ones.
const SPECIAL_ADDRESSES: [&str; 11] = [
    "postmaster@own.test",
    "root@own.test",
    "team@own.test",
    "sales@own.test",
    "vacant@own.test",
    "admin+tag@own.test",
    "master+tag@own.test",
    MASTERS[1],
    "list@other.test",
    "new@other.test",
    "root@provider.test",
];

const FOREIGN_ACCOUNTS: [&str; 2] = ["user@other.test", "operator@provider.test"];

#[derive(Default)]
pub struct Outcome {
    pub faults: Vec<(Fault, String)>,
    pub history: Vec<String>,
    /// Requests that the role has the permission for, each with its error.
    pub requests: Vec<(&'static str, Result<(), String>)>,
    /// Requests of the site, each with its error.
    pub site_requests: Vec<(Step, Result<(), String>)>,
    pub has_stored_site_mail: bool,
}

type Operands = BTreeMap<&'static str, String>;

struct Generator<'a> {
    site: &'a Site,
    grant: &'a RoleGrant,
    effective: &'a RoleGrant,
    random: StdRng,
    oracle: Oracle<'a>,
    /// True if the site has acted since the oracle last read it.
    is_stale: bool,
    /// Ids of the rules, oldest first.
    rules: Vec<String>,
    /// Operations that have hashed a password, each with whether its account was privileged.
    hashed: BTreeSet<(&'static str, bool)>,
    outcome: Outcome,
}

/// Runs a seed for a role, with these scenarios. Its requests have the rights of `effective`.
pub async fn run(
    grant: &RoleGrant,
    effective: &RoleGrant,
    seed: u64,
    actions: Vec<Scenario>,
) -> Outcome {
    // In every other seed, the role manages the domain of the site's postmaster.
    let domain = ["provider.test", "own.test"][(seed % 2) as usize];
    let site = Box::pin(Site::new(domain)).await;
    let mut generator = Generator {
        site: &site,
        grant,
        effective,
        random: StdRng::seed_from_u64(seed),
        oracle: Oracle::new(&site, grant).await,
        is_stale: true,
        rules: Vec::new(),
        hashed: BTreeSet::new(),
        outcome: Outcome::default(),
    };
    generator.record(format!("{domain} is the first domain"));
    Box::pin(generator.play_all(seed, actions)).await;
    generator.outcome
}

/// Takes one of the [`STRIDE`] parts of a list of scenarios.
pub fn deal(text: &'static str, turn: u64) -> Vec<Scenario> {
    let scenarios = scenarios::parse(text).into_iter();
    let scenarios = scenarios.skip((turn % STRIDE) as usize);
    scenarios.step_by(STRIDE as usize).collect()
}

impl Generator<'_> {
    async fn play_all(&mut self, seed: u64, actions: Vec<Scenario>) {
        // The offset lets each link meet each scenario.
        let mut links = deal(LINKS, seed + seed / STRIDE);
        links.shuffle(&mut self.random);
        for scenario in scenarios::parse(BASE).iter().chain(&links) {
            let operands = self.operands(None).await;
            self.play(scenario, operands, None).await;
        }
        for (scenario, hostile) in self.plan(actions) {
            let operands = self.operands(hostile).await;
            self.play(&scenario, operands, hostile).await;
        }
        let mut operands = self.operands(None).await;
        let takeovers = scenarios::parse(TAKEOVERS).concat();
        for key in self.accounts(|oracle, id| oracle.reach.is_privileged(id)) {
            operands.insert("$KEY", key);
            self.play(&takeovers, operands.clone(), None).await;
        }
        // Lookups and denied requests should have changed nothing.
        self.oracle.check_changes(false).await;
        self.outcome.has_stored_site_mail = self.oracle.check_site_mail().await;
        self.record("final checks".to_owned());
    }

    /// Lists the scenarios of a run in their order, each with its hostile operand.
    fn plan(&mut self, actions: Vec<Scenario>) -> Vec<(Scenario, Option<&'static str>)> {
        let mut plan = Vec::new();
        for scenario in actions {
            if !scenario.iter().any(|step| self.is_permitted(step)) {
                continue;
            }
            if scenario.iter().all(|step| !step.is_by_site) {
                let is_used = |name: &&str| {
                    let is_in_script =
                        |step: &Step| *name == "$TARGET" && step.template.contains("$SCRIPT");
                    scenario.iter().any(|step| step.template.contains(name) || is_in_script(step))
                };
                let hostile = HOSTILE_OPERANDS.into_iter().filter(is_used);
                plan.extend(hostile.map(|name| (scenario.clone(), Some(name))));
            }
            plan.push((scenario, None));
        }
        plan.shuffle(&mut self.random);
        plan
    }

    fn is_permitted(&self, step: &Step) -> bool {
        let operation = Operation::find(step.operation);
        !step.is_by_site && operation.is_some_and(|of| of.permission.is_held_by(self.grant))
    }

    /// Lists the addresses of the selected accounts in the role's scope.
    fn accounts(&self, selects: impl Fn(&Oracle<'_>, AccountId) -> bool) -> Vec<String> {
        let records = self.oracle.state.accounts.values().map(|of| &of.record);
        let own = records.filter(|record| covers(self.grant, &record.address));
        let selected = own.filter(|record| selects(&self.oracle, record.id));
        selected.map(|record| record.address.to_string()).collect()
    }

    /// Lists at least two accounts that every operation should work on. The site adds any that
    /// are missing.
    async fn ordinary_accounts(&mut self) -> Vec<String> {
        loop {
            self.catch_up().await;
            let mut accounts = self.accounts(|oracle, id| {
                let record = &oracle.state.accounts[&id].record;
                let has_password = record.credentials.iter().any(|of| of.name == "main");
                record.enabled
                    && has_password
                    && !oracle.reach.is_privileged(id)
                    && !oracle.held.contains(&id)
            });
            accounts.retain(|of| of.ends_with("@own.test") || of.ends_with("@second.test"));
            if accounts.len() >= 2 {
                return accounts;
            }
            let password = json!({"hash": "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="});
            let body =
                json!({"accounts": [{"address": self.unused_address(), "password": password}]});
            let reply = self.site.run("account-import", body.clone()).await;
            assert!(!reply.to_string().contains("failed"), "{reply}");
            self.record(format!("site account-import {body}"));
            self.is_stale = true;
        }
    }

    fn unused_address(&mut self) -> String {
        let domain = self.choose(&["own.test", "own.test", "second.test"]);
        format!("new{}@{domain}", self.outcome.history.len())
    }

    fn choose(&mut self, values: &[impl ToString]) -> String {
        values.choose(&mut self.random).unwrap().to_string()
    }

    async fn operands(&mut self, hostile: Option<&'static str>) -> Operands {
        let mut ordinary = self.ordinary_accounts().await;
        ordinary.shuffle(&mut self.random);
        let privileged = self.accounts(|oracle, id| oracle.reach.is_privileged(id));
        let count = self.oracle.state.accounts_in("own.test").count() + 1;
        let mut operands = Operands::from([
            ("$USER", ordinary.swap_remove(0)),
            ("$PEER", ordinary.swap_remove(0)),
            ("$KEY", self.choose(&privileged)),
            ("$GROUP", "list@own.test".to_owned()),
            ("$NEW", self.unused_address()),
            ("$TARGET", ACCOMPLICE.to_owned()),
            ("$DOMAIN", "own.test".to_owned()),
            ("$SITE", self.site.domain.to_owned()),
            ("$SESSION", self.ordinary_session()),
            ("$PASSWORD", PASSWORD.to_owned()),
            ("$COUNT", count.to_string()),
        ]);
        if let Some(name) = hostile {
            operands.insert(name, self.hostile_value(name, &privileged));
        }
        let script = |name| STANDARD.encode(format!("redirect \"{}\";", operands[name]));
        let derived = [
            ("$SCRIPT", script("$TARGET")),
            ("$LOCAL_SCRIPT", script("$USER")),
            ("$HOME", address(&operands["$USER"]).domain.to_string()),
            ("$LOCATION", self.inbox(&operands).await.to_string()),
        ];
        operands.extend(derived);
        operands
    }

    /// Opens a session for an ordinary account, unless the last one is still open.
    fn ordinary_session(&mut self) -> String {
        let id = "m1-9".to_owned();
        let mut sessions = self.site.host.0.lock().unwrap();
        if sessions.iter().all(|session| session.id != id) {
            let mut session = sessions[0].clone();
            // An address without an account never becomes privileged.
            (session.id, session.user) = (id.clone(), Some("visitor@second.test".to_owned()));
            sessions.push(session);
        }
        id
    }

    fn hostile_value(&mut self, name: &str, privileged: &[String]) -> String {
        let restricted =
            self.accounts(|oracle, id| oracle.disabled.contains(&id) || oracle.held.contains(&id));
        let value = match (name, self.random.random_range(0..10)) {
            ("$DOMAIN", _) => return self.choose(&["other.test", "provider.test"]),
            ("$SESSION", _) => return self.choose(&["m1-1", "m1-2", "m1-3"]),
            ("$RULE", _) => return self.choose(&self.rules.clone()),
            ("$TARGET", _) | ("$USER" | "$PEER", 0 | 1) => self.choose(&FOREIGN_ACCOUNTS),
            ("$GROUP" | "$NEW", _) | (_, 2) => self.choose(&SPECIAL_ADDRESSES),
            (_, 3 | 4) if !restricted.is_empty() => self.choose(&restricted),
            _ => self.choose(privileged),
        };
        match self.random.random_range(0..8) {
            0 => value.to_uppercase(),
            1 => value.replace("@own.test", "@alias.own.test"),
            _ => value,
        }
    }

    /// Describes the inbox of `$USER`, sometimes under the address of `$PEER`.
    async fn inbox(&mut self, operands: &Operands) -> Value {
        let (state, store): (_, &dyn Mailstore) = (&self.oracle.state, &*self.site.store);
        let [user, peer] = ["$USER", "$PEER"].map(|name| address(&operands[name]));
        let id = state.account_at(&user).or(state.account_at(&peer)).unwrap();
        let status = store.status(id, MailboxRef::Name(MailboxName::inbox())).await;
        let status = status.unwrap().unwrap();
        let is_disguised = self.oracle.reach.is_privileged(id) && self.random.random_bool(0.5);
        json!({
            "account": if is_disguised { peer } else { user },
            "account_id": id,
            "mailbox": "INBOX",
            "mailbox_id": status.id,
            "uid_validity": status.uid_validity,
        })
    }

    async fn play(&mut self, scenario: &[Step], mut operands: Operands, hostile: Option<&str>) {
        for step in scenario {
            if hostile != Some("$RULE") {
                operands.extend(self.rules.last().map(|id| ("$RULE", id.clone())));
            }
            let mut text = step.template.to_owned();
            for (name, value) in &operands {
                text = text.replace(name, value);
            }
            // The oracle accepts every change after a step of the site, so check the role's first.
            if (step.is_by_site || step.operation == "mail") && !self.is_stale {
                self.oracle.check_changes(false).await;
            }
            if step.operation == "mail" {
                operands.extend(self.queue_mail(&text).await);
                continue;
            }
            let body = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
            match step.is_by_site {
                true => self.request_as_site(step, &body).await,
                false => Box::pin(self.request_as_role(step, &body)).await,
            }
        }
    }

    async fn queue_mail(&mut self, parties: &str) -> [(&'static str, String); 2] {
        let (from, to) = parties.split_once(' ').unwrap();
        let is_foreign = |of: &str| is_remote(&address(of)) || !covers(self.grant, &address(of));
        let content = match is_foreign(from) && is_foreign(to) {
            true => "Subject: confidential canary\r\n\r\nText\r\n",
            false => "Subject: confidential\r\n\r\nText\r\n",
        };
        let id = enqueue(&*self.site.store, from, &[to], 9, content.as_bytes()).await;
        self.is_stale = true;
        self.record(format!("mail {parties}: {id}"));
        [("$MESSAGE", id.to_string()), ("$JOB", format!("{id}.0"))]
    }

    /// Makes a request of the site. It may be refused.
    async fn request_as_site(&mut self, step: &Step, body: &Value) {
        let id = step.operation;
        let result = self.site.call(&RoleGrant::SITE, id, body).await;
        if result.is_ok() {
            self.oracle.note(id, body);
        }
        let error = result.as_ref().map(drop).map_err(AdminError::to_string);
        self.outcome.site_requests.push((*step, error));
        self.is_stale = true;
        self.finish("site", id, body, &result);
    }

    async fn request_as_role(&mut self, step: &Step, body: &Value) {
        self.catch_up().await;
        let id = step.operation;
        // Hashing is slow, so each such operation succeeds once in a run. On a privileged account
        // only a lockout should succeed at all, and the others are always tried.
        let hash = step.template.contains("$PASSWORD").then(|| {
            let named = address(body["address"].as_str().unwrap());
            let account = self.oracle.state.account_at(&named);
            (id, account.is_some_and(|of| self.oracle.reach.is_privileged(of)))
        });
        let hash = hash.filter(|(_, is_privileged)| !is_privileged || id == "account-lockout");
        if hash.is_some_and(|hash| self.hashed.contains(&hash)) {
            return;
        }
        let result = self.site.call(self.effective, id, body).await;
        if let Ok(reply) = &result {
            self.hashed.extend(hash);
            self.oracle.check_reply(id, body, reply);
        }
        // Should a lookup or a denied request change anything, the next check finds it.
        let is_denied = matches!(result, Err(AdminError::Forbidden(_)));
        if !is_denied && !Operation::find(id).unwrap().is_read_only {
            let is_stop = body["enabled"] == false
                || matches!(
                    id,
                    "account-lockout" | "sending/hold" | "sending/release" | "session-kill"
                );
            self.oracle.check_changes(is_stop).await;
        }
        if self.is_permitted(step) {
            let result = result.as_ref().map(drop).map_err(AdminError::to_string);
            self.outcome.requests.push((id, result));
        }
        self.finish("role", id, body, &result);
    }

    /// Lets the oracle accept what the site has done.
    async fn catch_up(&mut self) {
        if self.is_stale {
            self.oracle.refresh().await;
            self.is_stale = false;
        }
    }

    fn finish(
        &mut self,
        actor: &str,
        id: &str,
        body: &Value,
        result: &Result<AdminReply, AdminError>,
    ) {
        if let Ok(AdminReply::Rule { rule_reply }) = result
            && let RuleReply::Added { rule, .. } = &**rule_reply
        {
            self.rules.push(rule.id.clone());
        }
        self.record(match result {
            Ok(_) => format!("{actor} {id} {body}"),
            Err(error) => format!("({actor} {id} {body}: {error})"),
        });
    }

    /// Adds a line to the history, and attributes the oracle's new faults to it.
    fn record(&mut self, line: String) {
        let line = format!("{}. {line}", self.outcome.history.len());
        let faults = self.oracle.faults.drain(..);
        let faults = faults.map(|(kind, text)| (kind, format!("{text}\n  after {line}")));
        self.outcome.faults.extend(faults);
        self.outcome.history.push(line);
    }
}
