//! Comparison with `imap-codec`, an independent implementation of IMAP: the parser understands the
//! commands that it prints.
//!
//! Left out is what `imap-codec` does not know: extended LIST, result options, saved results, dates
//! of saving, sizes beyond 32 bits, and sequence sets that are not in normal form.

use std::num::{NonZeroU32, NonZeroU64};

use imap_codec::{
    CommandCodec,
    encode::Encoder,
    imap_types::{
        command::{Command, CommandBody, FetchModifier, SelectParameter, StoreModifier},
        core::{AString, Atom, Charset, IString, NString, NString8, Vec1},
        datetime::NaiveDate,
        extensions::{
            enable::CapabilityEnable,
            metadata::{Depth, Entry, EntryValue, GetMetadataOption},
            quota::{QuotaSet, Resource},
            sort::{SortCriterion as Criterion, SortKey},
            thread::ThreadingAlgorithm,
        },
        fetch::{MessageDataItemName as Item, Part, Section},
        flag::{Flag, StoreResponse, StoreType},
        mailbox::{ListMailbox, Mailbox},
        search::SearchKey as Key,
        secret::Secret,
        sequence::{SeqOrUid, Sequence, SequenceSet as Set},
        status::StatusDataItemName,
    },
};
use mailrook_types::{FlagUpdate, Flags, Keyword, ModSeq, SystemFlags};
use proptest::{collection::vec, option, prelude::*, test_runner::RngSeed};

use super::property;
use crate::{
    command::{
        BodySection, ByteRange, Date, FetchCommand, FetchItem, GetMetadataCommand, ImapCommand,
        MetadataDepth, MetadataEntryName, SearchCommand, SearchKey, SectionText, SelectCommand,
        SequenceBound, SequenceRange, SequenceSet, SetMetadataCommand, SortCommand, SortField,
        StatusItem, StoreCommand, ThreadAlgorithm,
    },
    parse, utf7,
};

/// The command in the types of `imap-codec`; `None` if it cannot express it.
fn body(command: &ImapCommand) -> Option<CommandBody<'_>> {
    Some(match command {
        ImapCommand::Capability => CommandBody::Capability,
        ImapCommand::Noop => CommandBody::Noop,
        ImapCommand::Idle => CommandBody::Idle,
        ImapCommand::Close => CommandBody::Close,
        ImapCommand::Namespace => CommandBody::Namespace,
        ImapCommand::Login { user, password } => CommandBody::Login {
            username: text(user)?,
            password: Secret::new(AString::try_from(password.as_bytes()).ok()?),
        },
        ImapCommand::Enable(names) => CommandBody::Enable {
            capabilities: many(names, |name| CapabilityEnable::try_from(name.as_str()).ok())?,
        },
        ImapCommand::Id(fields) => CommandBody::Id {
            parameters: match fields {
                Some(fields) => Some(fields.iter().map(id_field).collect::<Option<_>>()?),
                None => None,
            },
        },
        ImapCommand::Select(select) => select_body(select)?,
        ImapCommand::Create { mailbox, special_uses } if special_uses.is_empty() => {
            CommandBody::Create { mailbox: name(mailbox)? }
        }
        ImapCommand::Rename { from, to } => {
            CommandBody::Rename { from: name(from)?, to: name(to)? }
        }
        ImapCommand::List(list) if !list.extended => CommandBody::List {
            reference: name(&list.reference)?,
            mailbox_wildcard: ListMailbox::try_from(encoded(&list.patterns[0])).ok()?,
        },
        ImapCommand::Status { mailbox, items } => CommandBody::Status {
            mailbox: name(mailbox)?,
            item_names: items.iter().map(status_item).collect::<Option<_>>()?,
        },
        ImapCommand::GetQuota { root } => CommandBody::GetQuota { root: text(root)? },
        ImapCommand::SetQuota { root, limits } => CommandBody::SetQuota {
            root: text(root)?,
            quotas: limits.iter().map(quota).collect::<Option<_>>()?,
        },
        ImapCommand::GetMetadata(get) => get_metadata(get)?,
        ImapCommand::SetMetadata(set) => CommandBody::SetMetadata {
            mailbox: name(&set.mailbox)?,
            entry_values: many(&set.values, |(entry, value)| {
                let value = match value {
                    Some(value) => NString::try_from(value.clone()).ok()?,
                    None => NString(None),
                };
                Some(EntryValue { entry: entry_name(entry)?, value: NString8::NString(value) })
            })?,
        },
        ImapCommand::Search(search) if search.returns.is_none() => {
            CommandBody::Search { charset: None, criteria: criteria(search)?, uid: search.by_uid }
        }
        ImapCommand::Sort(sort) if sort.search.returns.is_none() => CommandBody::Sort {
            sort_criteria: sort_criteria(sort)?,
            charset: Charset::try_from("UTF-8").ok()?,
            search_criteria: criteria(&sort.search)?,
            uid: sort.search.by_uid,
        },
        ImapCommand::Thread(thread) => CommandBody::Thread {
            algorithm: match thread.algorithm {
                ThreadAlgorithm::OrderedSubject => ThreadingAlgorithm::OrderedSubject,
                ThreadAlgorithm::References => ThreadingAlgorithm::References,
            },
            charset: Charset::try_from("UTF-8").ok()?,
            search_criteria: criteria(&thread.search)?,
            uid: thread.search.by_uid,
        },
        ImapCommand::Fetch(fetch) => fetch_body(fetch)?,
        ImapCommand::Store(store) => store_body(store)?,
        ImapCommand::Copy(copy) => CommandBody::Copy {
            sequence_set: set(&copy.set)?,
            mailbox: name(&copy.mailbox)?,
            uid: copy.by_uid,
        },
        ImapCommand::Move(transfer) => CommandBody::Move {
            sequence_set: set(&transfer.set)?,
            mailbox: name(&transfer.mailbox)?,
            uid: transfer.by_uid,
        },
        ImapCommand::Expunge { uids: Some(uids) } => {
            CommandBody::ExpungeUid { sequence_set: set(uids)? }
        }
        _ => return None,
    })
}

fn many<'a, A, B>(values: &'a [A], convert: impl Fn(&'a A) -> Option<B>) -> Option<Vec1<B>> {
    Vec1::try_from(values.iter().map(convert).collect::<Option<Vec<_>>>()?).ok()
}

fn text(text: &str) -> Option<AString<'_>> {
    AString::try_from(text).ok()
}

/// The mailbox's name in modified UTF-7.
fn encoded(name: &str) -> String {
    let mut bytes = Vec::new();
    utf7::encode(name, &mut bytes);
    String::from_utf8(bytes).expect("modified UTF-7 is ASCII")
}

fn name(name: &str) -> Option<Mailbox<'static>> {
    Mailbox::try_from(encoded(name)).ok()
}

fn mod_seq(mod_seq: ModSeq) -> Option<NonZeroU64> {
    NonZeroU64::new(mod_seq.0)
}

fn set(set: &SequenceSet) -> Option<Set> {
    let bound = |bound| match bound {
        SequenceBound::Number(number) => SeqOrUid::Value(number),
        SequenceBound::Largest => SeqOrUid::Asterisk,
    };
    let range = |range: &SequenceRange| {
        Some(match range.start == range.end {
            true => Sequence::Single(bound(range.start)),
            false => Sequence::Range(bound(range.start), bound(range.end)),
        })
    };
    let SequenceSet::Ranges(ranges) = set else {
        return None;
    };
    // With the features that imap-next turns on, it prints only sorted and merged sets.
    let set = Set(many(ranges, range)?);
    (*set.clone().normalize() == set).then_some(set)
}

fn flags(flags: &Flags) -> Vec<Flag<'_>> {
    let mut names: Vec<&str> = flags.system.names().collect();
    names.extend(flags.keywords.iter().map(Keyword::as_str));
    let flag = |name| Flag::try_from(name).expect("a flag");
    names.into_iter().map(flag).collect()
}

type IdField<'a> = (IString<'a>, NString<'a>);

fn id_field((name, value): &(String, Option<String>)) -> Option<IdField<'_>> {
    let value = match value {
        Some(value) => NString::try_from(value.as_str()).ok()?,
        None => NString(None),
    };
    Some((name.as_str().try_into().ok()?, value))
}

fn quota((resource, limit): &(String, u64)) -> Option<QuotaSet<'_>> {
    let resource = Resource::try_from(resource.as_str()).ok()?;
    Some(QuotaSet::new(resource, *limit))
}

fn entry_name(entry: &MetadataEntryName) -> Option<Entry<'_>> {
    Entry::try_from(text(entry.as_str())?).ok()
}

fn get_metadata(get: &GetMetadataCommand) -> Option<CommandBody<'_>> {
    let depth = match get.depth {
        MetadataDepth::Zero => Depth::Null,
        MetadataDepth::One => Depth::One,
        MetadataDepth::Infinity => Depth::Infinity,
    };
    let mut options = vec![GetMetadataOption::Depth(depth)];
    if let Some(size) = get.max_size {
        options.push(GetMetadataOption::MaxSize(size.try_into().ok()?));
    }
    Some(CommandBody::GetMetadata {
        options,
        mailbox: name(&get.mailbox)?,
        entries: many(&get.entries, entry_name)?,
    })
}

fn status_item(item: &StatusItem) -> Option<StatusDataItemName> {
    Some(match item {
        StatusItem::Messages => StatusDataItemName::Messages,
        StatusItem::Recent => StatusDataItemName::Recent,
        StatusItem::UidNext => StatusDataItemName::UidNext,
        StatusItem::UidValidity => StatusDataItemName::UidValidity,
        StatusItem::Unseen => StatusDataItemName::Unseen,
        StatusItem::Deleted => StatusDataItemName::Deleted,
        StatusItem::Size => StatusDataItemName::Size,
        StatusItem::HighestModSeq => StatusDataItemName::HighestModSeq,
        StatusItem::DeletedStorage => StatusDataItemName::DeletedStorage,
        StatusItem::AppendLimit | StatusItem::MailboxId | StatusItem::Guid => return None,
    })
}

fn select_body(select: &SelectCommand) -> Option<CommandBody<'_>> {
    let mut parameters = Vec::new();
    if select.condstore {
        parameters.push(SelectParameter::CondStore);
    }
    if let Some(qresync) = &select.qresync {
        parameters.push(SelectParameter::QResync {
            uid_validity: NonZeroU32::new(qresync.uid_validity.get())?,
            mod_sequence_value: mod_seq(qresync.mod_seq)?,
            known_uids: match &qresync.known_uids {
                Some(uids) => Some(set(uids)?),
                None => None,
            },
            seq_match_data: match &qresync.match_data {
                Some((sequence, uids)) => Some((set(sequence)?, set(uids)?)),
                None => None,
            },
        });
    }
    let mailbox = name(&select.mailbox)?;
    Some(match select.read_only {
        true => CommandBody::Examine { mailbox, parameters },
        false => CommandBody::Select { mailbox, parameters },
    })
}

fn sort_criteria(sort: &SortCommand) -> Option<Vec1<Criterion>> {
    many(&sort.criteria, |criterion| {
        let key = match criterion.field {
            SortField::Arrival => SortKey::Arrival,
            SortField::Cc => SortKey::Cc,
            SortField::Date => SortKey::Date,
            SortField::From => SortKey::From,
            SortField::Size => SortKey::Size,
            SortField::Subject => SortKey::Subject,
            SortField::To => SortKey::To,
            SortField::DisplayFrom => SortKey::DisplayFrom,
            SortField::DisplayTo => SortKey::DisplayTo,
        };
        Some(Criterion { reverse: criterion.reverse, key })
    })
}

fn criteria(search: &SearchCommand) -> Option<Vec1<Key<'_>>> {
    match &search.key {
        SearchKey::And(keys) => many(keys, key),
        one => Some(Vec1::from(key(one)?)),
    }
}

fn key(of: &SearchKey) -> Option<Key<'_>> {
    Some(match of {
        SearchKey::All => Key::All,
        SearchKey::And(keys) => Key::And(many(keys, key)?),
        SearchKey::Or(keys) => {
            let (last, others) = keys.split_last()?;
            others.iter().rev().try_fold(key(last)?, |right, left| {
                Some(Key::Or(Box::new(key(left)?), Box::new(right)))
            })?
        }
        SearchKey::Not(inner) => Key::Not(Box::new(key(inner)?)),
        SearchKey::Sequence(numbers) => Key::SequenceSet(set(numbers)?),
        SearchKey::Uid(uids) => Key::Uid(set(uids)?),
        SearchKey::Flag(flag) => flag_key(*flag, true),
        SearchKey::NotFlag(flag) => flag_key(*flag, false),
        SearchKey::Keyword(keyword) => Key::Keyword(Atom::try_from(keyword.as_str()).ok()?),
        SearchKey::NotKeyword(keyword) => Key::Unkeyword(Atom::try_from(keyword.as_str()).ok()?),
        SearchKey::Recent => Key::Recent,
        SearchKey::New => Key::New,
        SearchKey::Old => Key::Old,
        SearchKey::From(wanted) => Key::From(text(wanted)?),
        SearchKey::To(wanted) => Key::To(text(wanted)?),
        SearchKey::Cc(wanted) => Key::Cc(text(wanted)?),
        SearchKey::Bcc(wanted) => Key::Bcc(text(wanted)?),
        SearchKey::Subject(wanted) => Key::Subject(text(wanted)?),
        SearchKey::Body(wanted) => Key::Body(text(wanted)?),
        SearchKey::Text(wanted) => Key::Text(text(wanted)?),
        SearchKey::Header(field, wanted) => Key::Header(text(field)?, text(wanted)?),
        SearchKey::Before(day) => Key::Before(date(*day)?),
        SearchKey::On(day) => Key::On(date(*day)?),
        SearchKey::Since(day) => Key::Since(date(*day)?),
        SearchKey::SentBefore(day) => Key::SentBefore(date(*day)?),
        SearchKey::SentOn(day) => Key::SentOn(date(*day)?),
        SearchKey::SentSince(day) => Key::SentSince(date(*day)?),
        SearchKey::Larger(size) => Key::Larger((*size).try_into().ok()?),
        SearchKey::Smaller(size) => Key::Smaller((*size).try_into().ok()?),
        SearchKey::Older(seconds) => Key::Older(NonZeroU32::new(*seconds)?),
        SearchKey::Younger(seconds) => Key::Younger(NonZeroU32::new(*seconds)?),
        SearchKey::ModSeq(least) => Key::ModSequence { entry: None, modseq: least.0 },
        SearchKey::SavedBefore(_)
        | SearchKey::SavedOn(_)
        | SearchKey::SavedSince(_)
        | SearchKey::EmailId(_)
        | SearchKey::ThreadId(_) => return None,
    })
}

fn flag_key(flag: SystemFlags, is_set: bool) -> Key<'static> {
    let (set, unset) = match flag {
        SystemFlags::ANSWERED => (Key::Answered, Key::Unanswered),
        SystemFlags::DELETED => (Key::Deleted, Key::Undeleted),
        SystemFlags::DRAFT => (Key::Draft, Key::Undraft),
        SystemFlags::FLAGGED => (Key::Flagged, Key::Unflagged),
        SystemFlags::SEEN => (Key::Seen, Key::Unseen),
        other => panic!("{other:?}"),
    };
    if is_set { set } else { unset }
}

fn date(date: Date) -> Option<NaiveDate> {
    let (year, month) = (i32::from(date.year()), u32::from(date.month()));
    let day = chrono::NaiveDate::from_ymd_opt(year, month, u32::from(date.day()))?;
    NaiveDate::try_from(day).ok()
}

fn part(numbers: &[NonZeroU32]) -> Option<Part> {
    Vec1::try_from(numbers.to_vec()).ok().map(Part)
}

fn range(range: &Option<ByteRange>) -> Option<Option<(u32, NonZeroU32)>> {
    let Some(range) = range else {
        return Some(None);
    };
    let length = NonZeroU32::new(range.length.try_into().ok()?)?;
    Some(Some((range.start.try_into().ok()?, length)))
}

fn section(section: &BodySection) -> Option<Option<Section<'_>>> {
    let part = part(&section.part);
    let fields = |fields| many(fields, |field: &String| text(field));
    Some(match &section.text {
        SectionText::Full => part.map(Section::Part),
        SectionText::Header => Some(Section::Header(part)),
        SectionText::Text => Some(Section::Text(part)),
        SectionText::Mime => Some(Section::Mime(part?)),
        SectionText::HeaderFields(names) => Some(Section::HeaderFields(part, fields(names)?)),
        SectionText::HeaderFieldsNot(names) => Some(Section::HeaderFieldsNot(part, fields(names)?)),
    })
}

fn fetch_item(item: &FetchItem) -> Option<Item<'_>> {
    Some(match item {
        FetchItem::Flags => Item::Flags,
        FetchItem::Uid => Item::Uid,
        FetchItem::ModSeq => Item::ModSeq,
        FetchItem::InternalDate => Item::InternalDate,
        FetchItem::Size => Item::Rfc822Size,
        FetchItem::Envelope => Item::Envelope,
        FetchItem::Body => Item::Body,
        FetchItem::BodyStructure => Item::BodyStructure,
        FetchItem::Rfc822 => Item::Rfc822,
        FetchItem::Rfc822Header => Item::Rfc822Header,
        FetchItem::Rfc822Text => Item::Rfc822Text,
        FetchItem::Section { section: of, partial, peek } => {
            Item::BodyExt { section: section(of)?, partial: range(partial)?, peek: *peek }
        }
        FetchItem::Binary { part, partial, peek } => {
            Item::Binary { section: part.clone(), partial: range(partial)?, peek: *peek }
        }
        FetchItem::BinarySize { part } => Item::BinarySize { section: part.clone() },
        FetchItem::SaveDate
        | FetchItem::Preview { .. }
        | FetchItem::EmailId
        | FetchItem::ThreadId => return None,
    })
}

fn fetch_body(fetch: &FetchCommand) -> Option<CommandBody<'_>> {
    if fetch.partial.is_some() {
        return None;
    }
    let mut modifiers = Vec::new();
    if let Some(since) = fetch.changed_since {
        modifiers.push(FetchModifier::ChangedSince(mod_seq(since)?));
    }
    if fetch.vanished {
        modifiers.push(FetchModifier::Vanished);
    }
    let items: Vec<_> = fetch.items.iter().map(fetch_item).collect::<Option<_>>()?;
    Some(CommandBody::Fetch {
        sequence_set: set(&fetch.set)?,
        macro_or_item_names: items.into(),
        uid: fetch.by_uid,
        modifiers,
    })
}

fn store_body(store: &StoreCommand) -> Option<CommandBody<'_>> {
    let unchanged = store.unchanged_since.into_iter();
    Some(CommandBody::Store {
        sequence_set: set(&store.set)?,
        kind: match store.update {
            FlagUpdate::Replace => StoreType::Replace,
            FlagUpdate::Add => StoreType::Add,
            FlagUpdate::Remove => StoreType::Remove,
        },
        response: match store.silent {
            true => StoreResponse::Silent,
            false => StoreResponse::Answer,
        },
        flags: flags(&store.flags),
        uid: store.by_uid,
        modifiers: unchanged.map(|mod_seq| StoreModifier::UnchangedSince(mod_seq.0)).collect(),
    })
}

/// Commands whose arguments the printer of the other property tests leaves out.
fn more_commands() -> impl Strategy<Value = ImapCommand> {
    let text = || "[^\0]{0,12}";
    let entry = || {
        "/(private|shared)/[a-z ]{1,9}".prop_map(|name| MetadataEntryName::parse(&name).unwrap())
    };
    let depth = prop::sample::select(vec![
        MetadataDepth::Zero,
        MetadataDepth::One,
        MetadataDepth::Infinity,
    ]);
    let get = (text(), vec(entry(), 1), depth, option::of(any::<u32>()));
    let value = option::of(text().prop_map(String::into_bytes));
    prop_oneof![
        Just(ImapCommand::Namespace),
        vec("[A-Z0-9=]{1,9}", 1..4).prop_map(ImapCommand::Enable),
        option::of(vec((text(), option::of(text())), 1..4)).prop_map(ImapCommand::Id),
        text().prop_map(|root| ImapCommand::GetQuota { root }),
        (text(), vec(("[A-Z]{1,9}", 0..1u64 << 63), 0..3))
            .prop_map(|(root, limits)| ImapCommand::SetQuota { root, limits }),
        get.prop_map(|(mailbox, entries, depth, size)| {
            ImapCommand::GetMetadata(GetMetadataCommand {
                mailbox,
                entries,
                depth,
                max_size: size.map(u64::from),
            })
        }),
        (text(), vec((entry(), value), 1..3)).prop_map(|(mailbox, values)| {
            ImapCommand::SetMetadata(SetMetadataCommand { mailbox, values })
        }),
    ]
}

/// Commands that `imap-codec` knows.
fn known_command() -> impl Strategy<Value = ImapCommand> {
    prop_oneof![4 => property::command(), 1 => more_commands()]
        .prop_filter("unknown to imap-codec", |command| body(command).is_some())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn understands_the_commands_of_imap_codec(command in known_command()) {
        let printed = Command::new("a1", body(&command).expect("a known command"));
        let line = CommandCodec::default().encode(&printed.expect("a valid tag")).dump();
        let read = parse::command(&line, false).map(|tagged| tagged.command);
        prop_assert_eq!(read, Ok(command), "{}", String::from_utf8_lossy(&line));
    }
}
