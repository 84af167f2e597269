//! Changes to Sieve scripts (RFC 5804 §2), vacation and forwarding.
//!
//! The change is made on a copy of the account's record, and written only if it passes the limits.

use crate::{
    AccountOperationReply, AccountSieve, CommandRefusal, ScriptId, ScriptInfo, ScriptRef,
    ScriptText, SieveChange, SieveChanged, SieveOperation, SieveRefusal, body,
    limits::{SCRIPT_CHUNKS_MAX, SCRIPTS_BYTES_MAX, SCRIPTS_MAX, SIEVE_RECORD_BYTES_MAX},
    sieve_records,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    operation: &SieveOperation,
) -> HandlerResult<AccountOperationReply> {
    let change = &operation.change;
    let text = change.text().map(|text| load_text(account, text));
    let text = text.transpose()?;
    let before = sieve_records::read(account.view.as_read_view(), account.id)?;
    let mut sieve = before.clone();
    let old_state = *state_of(&mut sieve, change);
    // A script's ID is the MODSEQ of its creation.
    let new_id = ScriptId(account.record.modseq.0 + 1);
    let edited = match operation.if_in_state {
        Some(required) if required != old_state => Err(SieveRefusal::StateMismatch),
        _ => edit(&mut sieve, change, text.as_deref(), new_id),
    };
    let script = match edited {
        Ok(script) => script,
        Err(refusal) => return Ok(AccountOperationReply::Sieve(Err(refusal))),
    };
    if sieve.encode().len() > SIEVE_RECORD_BYTES_MAX.max(before.encode().len()) {
        let text = format!("{SIEVE_RECORD_BYTES_MAX} bytes of Sieve settings in an account");
        return Err(CommandRefusal::Limit(text).into());
    }
    let mut new_state = old_state;
    if sieve != before {
        new_state = account.modseq().0;
        *state_of(&mut sieve, change) = new_state;
        sieve_records::write(account, &sieve)?;
        if let Some(script) = script
            && (text.is_some() || matches!(change, SieveChange::Delete(_)))
        {
            sieve_records::write_text(account, script, text)?;
        }
    }
    if let Some(ScriptText::Uploaded { upload, .. }) = change.text() {
        body::drop_upload(account.view, *upload)?;
    }
    Ok(AccountOperationReply::Sieve(Ok(SieveChanged { old_state, new_state, script })))
}

fn load_text(account: &AccountEdit<'_>, text: &ScriptText) -> HandlerResult<Vec<u8>> {
    match text {
        ScriptText::Inline(text) => Ok(text.clone()),
        ScriptText::Uploaded { digests, .. } if digests.len() > SCRIPT_CHUNKS_MAX => {
            let text = format!("{SCRIPT_CHUNKS_MAX} chunks of a Sieve script");
            Err(CommandRefusal::Limit(text).into())
        }
        ScriptText::Uploaded { upload, digests } => {
            body::read_upload(&*account.view, account.now, *upload, digests)
        }
    }
}

/// State number of the part (scripts, vacation or forwarding) that `change` affects.
fn state_of<'a>(sieve: &'a mut AccountSieve, change: &SieveChange) -> &'a mut u64 {
    match change {
        SieveChange::SetVacation(_) => &mut sieve.vacation_state,
        SieveChange::SetForwarding(_) => &mut sieve.forwarding_state,
        _ => &mut sieve.scripts_state,
    }
}

/// Applies the change, and returns the script that it affects.
fn edit(
    sieve: &mut AccountSieve,
    change: &SieveChange,
    text: Option<&[u8]>,
    new_id: ScriptId,
) -> Result<Option<ScriptId>, SieveRefusal> {
    match change {
        SieveChange::Put { name, may_replace, scripts_max, .. } => {
            let id = match id_by_name(sieve, name) {
                Some(id) if *may_replace => id,
                Some(id) => return Err(SieveRefusal::NameTaken(id)),
                None if sieve.scripts.len() >= SCRIPTS_MAX.min(*scripts_max) as usize => {
                    return Err(SieveRefusal::TooManyScripts);
                }
                None => {
                    sieve.scripts.push(ScriptInfo {
                        id: new_id,
                        name: name.clone(),
                        size: 0,
                        digest: [0; 32],
                    });
                    new_id
                }
            };
            update(sieve, id, None, text)?;
            Ok(Some(id))
        }
        SieveChange::Update { script, name, .. } => {
            let id = require(sieve, script)?;
            update(sieve, id, name.as_deref(), text)?;
            Ok(Some(id))
        }
        SieveChange::Activate(Some(script)) => {
            sieve.active = Some(require(sieve, script)?);
            Ok(sieve.active)
        }
        SieveChange::Activate(None) => Ok(sieve.active.take()),
        SieveChange::Delete(script) => {
            let id = require(sieve, script)?;
            if sieve.active == Some(id) {
                return Err(SieveRefusal::ScriptIsActive);
            }
            sieve.scripts.retain(|info| info.id != id);
            Ok(Some(id))
        }
        SieveChange::SetVacation(vacation) => {
            sieve.vacation = vacation.clone();
            Ok(None)
        }
        SieveChange::SetForwarding(forwarding) => {
            sieve.forwarding = forwarding.clone();
            Ok(None)
        }
    }
}

fn update(
    sieve: &mut AccountSieve,
    id: ScriptId,
    name: Option<&str>,
    text: Option<&[u8]>,
) -> Result<(), SieveRefusal> {
    let owner = name.and_then(|name| id_by_name(sieve, name));
    if let Some(other) = owner.filter(|owner| *owner != id) {
        return Err(SieveRefusal::NameTaken(other));
    }
    let info = sieve.scripts.iter_mut().find(|info| info.id == id);
    let info = info.ok_or(SieveRefusal::NoSuchScript)?;
    if let Some(name) = name {
        name.clone_into(&mut info.name);
    }
    if let Some(text) = text {
        info.size = u32::try_from(text.len()).map_err(|_| SieveRefusal::NoSpace)?;
        info.digest = *blake3::hash(text).as_bytes();
    }
    sieve.scripts.sort_by(|a, b| a.name.cmp(&b.name));
    match sieve.script_bytes() > SCRIPTS_BYTES_MAX {
        true => Err(SieveRefusal::NoSpace),
        false => Ok(()),
    }
}

fn id_by_name(sieve: &AccountSieve, name: &str) -> Option<ScriptId> {
    let found = sieve.scripts.iter().find(|info| info.name == name);
    found.map(|info| info.id)
}

fn require(sieve: &AccountSieve, script: &ScriptRef) -> Result<ScriptId, SieveRefusal> {
    let found = sieve.script(script).map(|info| info.id);
    found.ok_or(SieveRefusal::NoSuchScript)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;
    use mailrook_types::{Timestamp, UploadId};

    use super::*;
    use crate::{
        AccountAdminOperation, AccountCommand, AccountOperation, AccountReplay, BodyChunk,
        BodyChunkCodec, ShardCommand, UploadChunkCommand, Vacation, testing::*,
    };

    fn operation(change: SieveChange) -> AccountOperation {
        let if_in_state = None;
        AccountOperation::Sieve(SieveOperation { if_in_state, change })
    }

    fn create(name: &str, text: ScriptText) -> SieveChange {
        SieveChange::Put { name: name.to_owned(), text, may_replace: false, scripts_max: 10 }
    }

    fn change(world: &mut World, change: SieveChange) -> Result<SieveChanged, SieveRefusal> {
        match world.change(operation(change)) {
            Ok(AccountOperationReply::Sieve(outcome)) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn delivery_state(world: &World) -> u64 {
        sieve_records::delivery_state(&world.store.snapshot(), ACCOUNT).unwrap()
    }

    #[test]
    fn a_retry_gets_the_first_reply_and_ids_are_not_reused() {
        let mut world = World::new();
        let put = create("a", ScriptText::Inline(b"keep;".to_vec()));
        let op = world.op();
        let first = world.change_as(op, operation(put.clone()));
        assert!(matches!(first, Ok(AccountOperationReply::Sieve(Ok(_)))));
        assert_eq!(world.change_as(op, operation(put.clone())), first);
        let delete = SieveChange::Delete(ScriptRef::Name("a".to_owned()));
        let deleted = change(&mut world, delete).unwrap();
        assert!(change(&mut world, put).unwrap().script > deleted.script);
    }

    #[test]
    fn delivery_state_is_zero_unless_something_runs() {
        let mut world = World::new();
        let empty = || ScriptText::Inline(Vec::new());
        let id = change(&mut world, create("a", empty())).unwrap().script;
        assert_eq!(delivery_state(&world), 0);
        let activate = SieveChange::Activate(id.map(ScriptRef::Id));
        let activated = change(&mut world, activate.clone()).unwrap().new_state;
        assert_eq!(delivery_state(&world), activated);
        assert_eq!(change(&mut world, activate).unwrap().new_state, activated);
        // The active script may include the new one.
        change(&mut world, create("b", empty())).unwrap();
        let with_include = delivery_state(&world);
        assert!(with_include > activated);
        change(&mut world, SieveChange::Activate(None)).unwrap();
        assert_eq!(delivery_state(&world), 0);
        world.apply(&ShardCommand::SkipNumbers);
        let away = Vacation { is_enabled: true, ..Vacation::default() };
        change(&mut world, SieveChange::SetVacation(away)).unwrap();
        assert!(delivery_state(&world) > with_include + crate::limits::SKIPPED_MODSEQS);
    }

    #[test]
    fn scripts_are_limited_in_total_and_removed_with_the_account() {
        let mut world = World::new();
        let full = ScriptText::Inline(vec![b' '; SCRIPTS_BYTES_MAX as usize]);
        let id = change(&mut world, create("a", full)).unwrap().script;
        let more = create("b", ScriptText::Inline(vec![b' ']));
        assert_eq!(change(&mut world, more), Err(SieveRefusal::NoSpace));
        change(&mut world, SieveChange::Activate(id.map(ScriptRef::Id))).unwrap();
        let delete = AccountOperation::Account(AccountAdminOperation::Delete);
        world.change(delete).unwrap();
        for _ in 0..3 {
            world.now += 86_400_000;
            world.apply(&ShardCommand::Tick);
        }
        assert_eq!(world.pairs(), 2, "the tombstone and the shard's record");
    }

    #[test]
    fn an_uploaded_script_is_stored_and_replayed_from_a_backup() {
        let mut world = World::new();
        let (upload, digests) = (UploadId(7), vec![*blake3::hash(b"keep;").as_bytes()]);
        let put = create("a", ScriptText::Uploaded { upload, digests });
        let early = world.change(operation(put.clone()));
        assert_eq!(early, Err(CommandRefusal::BodyMissing));
        let chunk = ShardCommand::Upload(UploadChunkCommand {
            upload,
            index: 0,
            expires: Timestamp(world.now + 60_000),
            chunk: BodyChunk { codec: BodyChunkCodec::Raw, bytes: b"keep;".to_vec() },
        });
        world.apply(&chunk);
        let id = change(&mut world, put.clone()).unwrap().script.unwrap();
        let text = sieve_records::read_text(&world.store.snapshot(), ACCOUNT, id);
        assert_eq!(text.unwrap().unwrap(), b"keep;");

        let mut replay = AccountReplay::new(ACCOUNT);
        replay.note(&ShardCommand::Account(AccountCommand {
            account: ACCOUNT,
            op: world.op(),
            operation: operation(put),
        }));
        assert!(replay.select(&chunk, &[]).is_some());
    }
}
