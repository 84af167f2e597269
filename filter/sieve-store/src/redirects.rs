//! Validation of redirect and forwarding targets. Delivery checks them again, so a target that is
//! already stored is never refused: it must not block the user's other edits.

use std::collections::HashSet;

use mailrook_sieve::{CompileErrors, Diagnostic, Script};
use mailrook_store_api::{StoreError, meta::RecipientResolution};
use mailrook_types::{AccountId, Address, Domain};

use crate::{ScriptSelection, SettingProblem, SieveError, SieveSnapshot, SieveStore};

/// Maximum distinct redirect addresses of a script that are looked up on upload. Delivery checks
/// all of them anyway.
const REDIRECT_LOOKUPS_MAX: usize = 100;

/// Replacement for a `redirect` that does not compile. Sieve accepts this address, but its domain is
/// invalid (RFC 5321 §4.1.2), so delivery refuses it: the user keeps the mail, and gets a notice.
const REFUSED_REDIRECT: &[u8] = b"redirect \"mistyped-address@-.invalid\"; # was: ";

/// New `redirect` commands for which a script is refused. Other faulty ones cause a warning.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refuse {
    Nothing,
    /// Those whose target the site forbids.
    Forbidden,
    /// Also those that are allowed, but would not be carried out.
    Undeliverable,
}

impl SieveStore {
    /// Returns the reason if the site forbids users to forward or redirect to `target`.
    pub async fn forwarding_refusal(
        &self,
        target: &Address,
    ) -> Result<Option<SettingProblem>, StoreError> {
        let config = self.config();
        if config.redirects_max == 0 {
            return Ok(Some(SettingProblem::ForwardingDisabled));
        }
        if config.remote_forwarding || self.directory.has_domain(&target.domain).await? {
            return Ok(None);
        }
        Ok(Some(SettingProblem::RemoteTarget(target.clone())))
    }

    /// Returns the reason if delivery would keep the account's mail instead of sending it to
    /// `target`.
    pub async fn forwarding_obstacle(
        &self,
        account: AccountId,
        target: &Address,
    ) -> Result<Option<SettingProblem>, StoreError> {
        if let Some(reason) = self.forwarding_refusal(target).await? {
            return Ok(Some(reason));
        }
        Ok(match self.directory.resolve(target).await? {
            RecipientResolution::NoSuchUser => Some(SettingProblem::UnknownTarget(target.clone())),
            RecipientResolution::TooManyTargets => {
                Some(SettingProblem::Limit(format!("{target} has too many recipients")))
            }
            RecipientResolution::Local { accounts, elsewhere, external }
                if elsewhere.is_empty()
                    && external.iter().all(|to| to.account == Some(account))
                    && accounts.iter().all(|to| to.account == account) =>
            {
                Some(SettingProblem::OwnAddress(target.clone()))
            }
            RecipientResolution::Local { .. } | RecipientResolution::NotLocal => None,
        })
    }

    /// Lists the literal redirects of the scripts whose texts a snapshot has, each with the name of
    /// its script.
    pub async fn script_redirects(
        &self,
        snapshot: &SieveSnapshot,
    ) -> Result<Vec<(String, Address)>, SieveError> {
        let mut found = Vec::new();
        for info in &snapshot.sieve.scripts {
            let text = snapshot.text(info.id).unwrap_or_default();
            if may_redirect(text) {
                let script = self.compile_stored(text).await?.unwrap_or_default();
                found.extend(targets(&script).map(|(_, target)| (info.name.clone(), target)));
            }
        }
        found.sort();
        found.dedup();
        Ok(found)
    }

    /// Lists the literal redirects of the scripts of a domain, or of the site.
    pub async fn shared_redirects(
        &self,
        domain: Option<&Domain>,
    ) -> Result<Vec<Address>, SieveError> {
        let mut found = Vec::new();
        for shared in self.shared_scripts(domain).await? {
            if may_redirect(&shared.text) {
                let script = self.compile_stored(&shared.text).await?.unwrap_or_default();
                found.extend(targets(&script).map(|(_, target)| target));
            }
        }
        Ok(found)
    }

    /// Lists the literal redirects of a script's text; none if the script is too large or invalid,
    /// and so cannot be stored.
    pub async fn redirect_targets(&self, text: &[u8]) -> Result<Vec<Address>, SieveError> {
        if text.len() as u64 > self.config().script_size_max.0 {
            return Ok(Vec::new());
        }
        let script = self.compile_stored(text).await?.unwrap_or_default();
        Ok(targets(&script).map(|(_, target)| target).collect())
    }

    /// Returns the reason if the account's mail would not reach `target`.
    pub(crate) async fn target_problem(
        &self,
        account: AccountId,
        target: &Address,
    ) -> Result<Option<SettingProblem>, StoreError> {
        if let Some(reason) = self.forwarding_obstacle(account, target).await? {
            return Ok(Some(reason));
        }
        let domain = target.domain.as_str();
        // A bracket starts an address literal (RFC 5321 §4.1.3).
        let is_complete = domain.contains(['.', '['])
            || self.routed_domains.iter().any(|routed| routed == domain)
            || self.directory.has_domain(&target.domain).await?;
        Ok((!is_complete).then(|| SettingProblem::IncompleteDomain(target.clone())))
    }

    /// Returns warnings about a script's literal redirects, or refuses the first new one that
    /// `refuse` rules out. A target that occurs in the `stored` scripts does not count as new.
    pub(crate) async fn check_redirects(
        &self,
        account: AccountId,
        script: &Script,
        stored: ScriptSelection,
        refuse: Refuse,
    ) -> Result<Vec<Diagnostic>, SieveError> {
        let mut seen = HashSet::new();
        let distinct: Vec<(u32, Address)> = targets(script)
            .filter(|(_, target)| seen.insert(target.to_lowercase()))
            .take(REDIRECT_LOOKUPS_MAX)
            .collect();
        let max = self.config().redirects_max;
        let excess = script.excess_redirect(max as usize);
        let excess = excess.and_then(|target| Address::parse_lenient(&target).ok());
        let (mut warnings, mut refusals) = (Vec::new(), Vec::new());
        for (line, target) in distinct {
            let problem = match self.target_problem(account, &target).await? {
                Some(problem) => problem,
                None if excess.as_ref() == Some(&target) => SettingProblem::Limit(format!(
                    "this site forwards a message to at most {max} targets, so {target} is left out"
                )),
                None => continue,
            };
            let warning = Diagnostic { line, column: 1, message: problem.to_string() };
            if refuse == Refuse::Undeliverable
                || (refuse == Refuse::Forbidden
                    && self.forwarding_refusal(&target).await?.is_some())
            {
                refusals.push((target.to_lowercase(), warning.clone(), problem));
            }
            warnings.push(warning);
        }
        if !refusals.is_empty() {
            for (_, text) in self.snapshot(account, stored).await?.texts {
                let script = self.compile_stored(&text).await?.unwrap_or_default();
                for (_, known) in targets(&script) {
                    let known = known.to_lowercase();
                    refusals.retain(|(target, ..)| *target != known);
                }
            }
        }
        match refusals.into_iter().next() {
            Some((_, error, problem)) => {
                Err(SieveError::RefusedRedirect(CompileErrors(vec![error]), problem))
            }
            None => Ok(warnings),
        }
    }
}

/// Puts [`REFUSED_REDIRECT`] before each line that has an error, and is nothing but a `redirect`.
pub(crate) fn without_invalid_redirects(text: &[u8], errors: &[Diagnostic]) -> Vec<u8> {
    let mut mended = Vec::with_capacity(text.len());
    for (line, number) in text.split_inclusive(|byte| *byte == b'\n').zip(1..) {
        let target = line.trim_ascii().strip_prefix(b"redirect \"");
        let target = target.and_then(|rest| rest.strip_suffix(b"\";"));
        if target.is_some_and(|target| !target.contains(&b'"'))
            && errors.iter().any(|error| error.line == number)
        {
            mended.extend_from_slice(REFUSED_REDIRECT);
        }
        mended.extend_from_slice(line);
    }
    mended
}

/// Line and target of each `redirect` without variables.
fn targets(script: &Script) -> impl Iterator<Item = (u32, Address)> {
    let redirects = script.redirects().iter();
    redirects.filter_map(|(line, target)| Some((*line, Address::parse_lenient(target).ok()?)))
}

/// False if the text has no `redirect`, so that most scripts need not be compiled.
fn may_redirect(text: &[u8]) -> bool {
    const COMMAND: &[u8] = b"redirect";
    (text.windows(COMMAND.len())).any(|word| word.eq_ignore_ascii_case(COMMAND))
}
