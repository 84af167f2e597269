//! Checks that `imap-codec`, an independent IMAP implementation, parses the writer's responses as
//! intended.
//!
//! `imap-codec` does not support these grammar extensions: LIST extended data (RFC 5258 §6),
//! ESEARCH (RFC 4731 §4), ACL (RFC 4314 §7), UIDFETCH (RFC 9586 §4), multiple UIDs in APPENDUID
//! (RFC 4315 §4), and the items EMAILID, THREADID, SAVEDATE and PREVIEW.

mod structure;

use std::num::{NonZeroU32, NonZeroU64};

use imap_codec::{
    ResponseCodec,
    decode::Decoder,
    imap_types::{
        body::BodyStructure,
        core::{NString, NString8},
        extensions::{
            metadata::{MetadataCode, MetadataResponse},
            uidplus::{UidElement, UidSet as ReadUidSet},
        },
        fetch::{MessageDataItem, Part, Section},
        flag::{Flag, FlagFetch, FlagPerm},
        mailbox::Mailbox,
        response::{Code, Data, Response, Status},
        sequence::SequenceSet,
        status::StatusDataItem,
    },
};
use mailrook_types::{
    Flags, Keyword, MailboxId, ModSeq, SystemFlags, Timestamp, Uid, UidSet, UidValidity,
};
use proptest::{option, prelude::*, test_runner::RngSeed};

use self::structure::{any_bytes, any_envelope, any_part, bytes, envelope_of, part_of};
use super::ImapResponseWriter;
use crate::{
    command::{BodySection, SectionText},
    response::{
        ImapResponseCode, ListAttributes, ListResponse, QuotaResource, ResponseStatus, StatusValue,
    },
    utf7,
};

/// Writes a response and parses it with `imap-codec`.
fn read(print: impl FnOnce(&mut ImapResponseWriter<'_>)) -> Response<'static> {
    let mut out = Vec::new();
    print(&mut ImapResponseWriter::new(&mut out, false));
    match ResponseCodec::default().decode_static(&out) {
        Ok(([], response)) => response,
        other => panic!("{:?} is read as {other:?}", String::from_utf8_lossy(&out)),
    }
}

fn read_data(print: impl FnOnce(&mut ImapResponseWriter<'_>)) -> Data<'static> {
    match read(print) {
        Response::Data(data) => data,
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn envelopes_and_structures_are_read_as_meant(envelope in any_envelope(), root in any_part()) {
        let data = read_data(|writer| {
            let mut fetch = writer.fetch(7);
            fetch.envelope(&envelope);
            fetch.body_structure(&root, super::ImapRevision::Rev1);
            fetch.body(&root, super::ImapRevision::Rev1);
            fetch.finish();
        });
        let Data::Fetch { seq, items } = data else { panic!("{data:?}") };
        prop_assert_eq!(seq.get(), 7);
        let [MessageDataItem::Envelope(read), MessageDataItem::BodyStructure(structure), MessageDataItem::Body(body)] = items.as_ref() else {
            panic!("{items:?}")
        };
        prop_assert_eq!(envelope_of(read), envelope);
        prop_assert_eq!(part_of(structure), root);
        let has_extension = match body {
            BodyStructure::Single { extension_data, .. } => extension_data.is_some(),
            BodyStructure::Multi { extension_data, .. } => extension_data.is_some(),
        };
        prop_assert!(!has_extension);
    }

    #[test]
    fn names_and_values_are_read_as_meant(name in "[^\0]{1,12}", root in "[^\0]{0,12}", value in option::of(any_bytes()), usage: u64) {
        let is_name = |read: &[u8]| utf7::decode(read).as_deref() == Some(&*name);
        let entry = ListResponse { attributes: ListAttributes::HAS_CHILDREN | ListAttributes::NO_SELECT, name: &name, ..ListResponse::default() };
        for data in [read_data(|writer| writer.list(&entry)), read_data(|writer| writer.lsub(entry.attributes, &[], &name))] {
            let (Data::List { items, delimiter, mailbox } | Data::Lsub { items, delimiter, mailbox }) = data else { panic!("{data:?}") };
            let names: Vec<String> = items.iter().map(ToString::to_string).collect();
            prop_assert_eq!(names, ["\\Noselect", "\\HasChildren"]);
            prop_assert_eq!(delimiter.map(|delimiter| delimiter.inner()), Some('/'));
            prop_assert!(is_name(mailbox_bytes(&mailbox)));
        }
        let data = read_data(|writer| writer.quota(&root, &[QuotaResource { name: "STORAGE", usage, limit: 5 }]));
        let Data::Quota { root: read, quotas } = data else { panic!("{data:?}") };
        prop_assert_eq!(read.as_ref(), root.as_bytes());
        prop_assert_eq!((quotas.as_ref()[0].usage, quotas.as_ref()[0].limit), (usage, 5));
        let data = read_data(|writer| writer.quota_root(&name, &[&root]));
        let Data::QuotaRoot { mailbox, roots } = data else { panic!("{data:?}") };
        prop_assert!(is_name(mailbox_bytes(&mailbox)) && roots[0].as_ref() == root.as_bytes());
        let data = read_data(|writer| writer.metadata(&name, [("/private/comment", value.as_deref())]));
        let Data::Metadata { mailbox, items: MetadataResponse::WithValues(values) } = data else { panic!("{data:?}") };
        prop_assert!(is_name(mailbox_bytes(&mailbox)));
        let NString8::NString(read) = &values.as_ref()[0].value else { panic!("{values:?}") };
        prop_assert_eq!(bytes(read), value);
    }
}

fn mailbox_bytes<'m>(mailbox: &'m Mailbox<'_>) -> &'m [u8] {
    match mailbox {
        Mailbox::Inbox => b"INBOX",
        Mailbox::Other(name) => name.as_ref(),
    }
}

fn nz(number: u32) -> NonZeroU32 {
    NonZeroU32::new(number).expect("not zero")
}

#[test]
fn message_data_is_read_as_meant() {
    let part = vec![nz(1), nz(2)];
    let fields = SectionText::HeaderFields(vec!["Subject".to_owned(), "a b".to_owned()]);
    let data = read_data(|writer| {
        let mut fetch = writer.fetch(12);
        fetch.flags(SystemFlags::SEEN, true, ["Work"]);
        fetch.uid(Uid::new(4827).unwrap());
        fetch.mod_seq(ModSeq(65_402));
        fetch.size(4286);
        fetch.internal_date(Timestamp::from_secs(837_571_465));
        let section = BodySection { part: part.clone(), text: fields };
        fetch.section(&section, Some(3), 2);
        fetch.buffer().extend_from_slice(b"\r\n");
        fetch.section_nil(&BodySection::default(), None);
        fetch.binary(&part, None, 2, true);
        fetch.buffer().extend_from_slice(b"\0)");
        fetch.binary_size(&part, 9);
        fetch.finish();
    });
    let Data::Fetch { items, .. } = data else { panic!("{data:?}") };
    let [flags, uid, mod_seq, size, date, fields, missing, binary, binary_size] = items.as_ref()
    else {
        panic!("{items:?}")
    };
    let work = Flag::try_from("Work").unwrap();
    let expected = [Flag::Seen.into(), FlagFetch::Recent, work.into()];
    assert_eq!(*flags, MessageDataItem::Flags(expected.to_vec()));
    assert_eq!(*uid, MessageDataItem::Uid(nz(4827)));
    let expected = NonZeroU64::new(65_402).unwrap();
    assert_eq!(*mod_seq, MessageDataItem::ModSeq(expected));
    assert_eq!(*size, MessageDataItem::Rfc822Size(4286));
    let MessageDataItem::InternalDate(date) = date else { panic!("{date:?}") };
    assert_eq!(date.as_ref().timestamp(), 837_571_465);
    let MessageDataItem::BodyExt {
        section: Some(Section::HeaderFields(Some(Part(numbers)), names)),
        origin: Some(3),
        data,
    } = fields
    else {
        panic!("{fields:?}")
    };
    assert_eq!(numbers.as_ref(), part);
    assert_eq!(names.as_ref()[1].as_ref(), b"a b");
    assert_eq!(bytes(data).as_deref(), Some(&b"\r\n"[..]));
    let expected = MessageDataItem::BodyExt { section: None, origin: None, data: NString(None) };
    assert_eq!(*missing, expected);
    let MessageDataItem::Binary { value: NString8::Literal8(value), .. } = binary else {
        panic!("{binary:?}")
    };
    assert_eq!(*value.data, *b"\0)");
    let expected = MessageDataItem::BinarySize { section: part, size: 9 };
    assert_eq!(*binary_size, expected);
}

#[test]
fn mailbox_data_is_read_as_meant() {
    let uids: UidSet = [3, 4, 9].into_iter().filter_map(Uid::new).collect();
    let set = SequenceSet::try_from("3:4,9").unwrap();
    let status = [
        (StatusValue::Messages(0), StatusDataItem::Messages(0)),
        (StatusValue::Recent(1), StatusDataItem::Recent(1)),
        (StatusValue::UidNext(2), StatusDataItem::UidNext(nz(2))),
        (StatusValue::UidValidity(3), StatusDataItem::UidValidity(nz(3))),
        (StatusValue::Unseen(4), StatusDataItem::Unseen(4)),
        (StatusValue::Deleted(5), StatusDataItem::Deleted(5)),
        (StatusValue::Size(6), StatusDataItem::Size(6)),
        (StatusValue::HighestModSeq(ModSeq(7)), StatusDataItem::HighestModSeq(7)),
        (StatusValue::DeletedStorage(8), StatusDataItem::DeletedStorage(8)),
    ];
    let (values, expected): (Vec<_>, Vec<_>) = status.into_iter().unzip();
    let data = read_data(|writer| writer.mailbox_status("a", &values));
    assert!(matches!(data, Data::Status { items, .. } if *items == *expected));
    let numbers = vec![nz(5), nz(6)];
    let highest = NonZeroU64::new(8);
    for (data, expected) in [
        (read_data(|writer| writer.exists(0)), Data::Exists(0)),
        (read_data(|writer| writer.recent(0)), Data::Recent(0)),
        (read_data(|writer| writer.expunge(1)), Data::Expunge(nz(1))),
        (read_data(|writer| writer.search([], None)), Data::Search(Vec::new(), None)),
        (
            read_data(|writer| writer.search([5, 6], Some(ModSeq(8)))),
            Data::Search(numbers, highest),
        ),
        (
            read_data(|writer| writer.vanished(true, &uids)),
            Data::Vanished { earlier: true, known_uids: set.clone() },
        ),
        (
            read_data(|writer| writer.vanished(false, &uids)),
            Data::Vanished { earlier: false, known_uids: set },
        ),
        (
            read_data(|writer| writer.flags(SystemFlags::SEEN, ["Work"])),
            Data::Flags(vec![Flag::Seen, Flag::try_from("Work").unwrap()]),
        ),
        (read_data(|writer| writer.id([])), Data::Id { parameters: None }),
    ] {
        assert_eq!(data, expected);
    }
    let data = read_data(|writer| writer.namespace(&[""], &["Other Users/"], &[]));
    let Data::Namespace { personal, other, shared } = data else { panic!("{data:?}") };
    assert_eq!(personal[0].prefix.as_ref(), b"");
    assert_eq!(other[0].prefix.as_ref(), b"Other Users/");
    assert!(shared.is_empty());
}

#[test]
fn response_codes_are_read_as_meant() {
    let validity = UidValidity::new(38_505).unwrap();
    let set = |uids: &[u32]| uids.iter().filter_map(|uid| Uid::new(*uid)).collect();
    let mut flags = Flags::system(SystemFlags::SEEN);
    flags.insert_keyword(Keyword::parse("Work").unwrap());
    let permanent =
        vec![Flag::Seen.into(), Flag::try_from("Work").unwrap().into(), FlagPerm::Asterisk];
    for (code, expected) in [
        (ImapResponseCode::Alert, Code::Alert),
        (ImapResponseCode::ReadOnly, Code::ReadOnly),
        (ImapResponseCode::ReadWrite, Code::ReadWrite),
        (ImapResponseCode::TryCreate, Code::TryCreate),
        (ImapResponseCode::UidNext(2), Code::UidNext(nz(2))),
        (ImapResponseCode::Unseen(3), Code::Unseen(nz(3))),
        (ImapResponseCode::UidValidity(validity), Code::UidValidity(nz(38_505))),
        (ImapResponseCode::CompressionActive, Code::CompressionActive),
        (ImapResponseCode::OverQuota, Code::OverQuota),
        (ImapResponseCode::TooBig, Code::TooBig),
        (ImapResponseCode::UnknownCte, Code::UnknownCte),
        (ImapResponseCode::Closed, Code::Closed),
        (
            ImapResponseCode::HighestModSeq(ModSeq(9)),
            Code::HighestModSeq(NonZeroU64::new(9).unwrap()),
        ),
        (
            ImapResponseCode::Modified(set(&[7, 9])),
            Code::Modified(SequenceSet::try_from("7,9").unwrap()),
        ),
        (ImapResponseCode::MetadataLongEntries(5), Code::Metadata(MetadataCode::LongEntries(5))),
        (ImapResponseCode::MetadataMaxSize(6), Code::Metadata(MetadataCode::MaxSize(6))),
        (ImapResponseCode::MetadataTooMany, Code::Metadata(MetadataCode::TooMany)),
        (ImapResponseCode::MetadataNoPrivate, Code::Metadata(MetadataCode::NoPrivate)),
        (
            ImapResponseCode::PermanentFlags { flags, new_keywords: true },
            Code::PermanentFlags(permanent),
        ),
        (
            ImapResponseCode::AppendUid(validity, set(&[3955])),
            Code::AppendUid { uid_validity: nz(38_505), uid: nz(3955) },
        ),
        (
            ImapResponseCode::CopyUid(validity, set(&[304, 319, 320]), set(&[3956, 3957, 3958])),
            Code::CopyUid {
                uid_validity: nz(38_505),
                source: ReadUidSet(
                    vec![UidElement::Single(nz(304)), UidElement::Range(nz(319), nz(320))]
                        .try_into()
                        .unwrap(),
                ),
                destination: ReadUidSet(UidElement::Range(nz(3956), nz(3958)).into()),
            },
        ),
    ] {
        let response = read(|writer| writer.untagged(ResponseStatus::No, Some(&code), "text"));
        let Response::Status(Status::Untagged(body)) = response else { panic!("{response:?}") };
        assert_eq!((body.code, body.text.inner()), (Some(expected), "text"));
    }
}

#[test]
fn unknown_response_codes_are_left_whole() {
    for (code, expected) in [
        (ImapResponseCode::NonExistent, "NONEXISTENT"),
        (ImapResponseCode::MailboxId(MailboxId(5).into()), "MAILBOXID (m5)"),
        (ImapResponseCode::BadUrl("imap://a/[b]".to_owned()), "BADURL imap://a/[b%5D"),
    ] {
        let response = read(|writer| writer.untagged(ResponseStatus::Bye, Some(&code), "text"));
        let Response::Status(Status::Bye(bye)) = response else { panic!("{response:?}") };
        let Some(Code::Other(other)) = bye.code else { panic!("{:?}", bye.code) };
        assert_eq!(other.inner(), expected.as_bytes());
    }
}
