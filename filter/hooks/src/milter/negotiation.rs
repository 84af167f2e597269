//! Option negotiation at the start of a milter session: version, permitted changes, wanted commands and macros.

use bytes::{Buf, Bytes};

use super::packet::{self, MilterProtocolError};

/// Protocol version of this implementation (`SMFI_VERSION`).
const VERSION: u32 = 6;

/// Oldest version still in use, that of Sendmail 8.10.
const VERSION_MIN: u32 = 2;

/// Actions offered to the milter (`SMFIF_…`), namely all that exist: add, change and delete header
/// fields, replace the body, add and delete recipients, change the sender, quarantine, and choose
/// macros.
const ACTIONS: u32 = 0x1ff;

/// Protocol options offered (`SMFIP_…`): omitting any command, omitting the reply to any command
/// but the last, the "skip" reply, and keeping leading spaces. `SMFIP_RCPT_REJ` is not offered,
/// because rejected recipients are not passed on.
const PROTOCOL_FLAGS: u32 = 0x1f_ffff & !0x800;

/// Number of protocol stages for which a milter may choose macros.
const STAGES: usize = 7;

/// Maximum macros per stage.
const MACROS_MAX: usize = 64;

/// Flags of a command: the milter does not want it (`SMFIP_NO…`), or does not reply to it (`SMFIP_NR_…`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StepFlags {
    pub(super) not_wanted: u32,
    pub(super) no_reply: u32,
}

pub(super) const CONNECT: StepFlags = step_flags(0x1, 0x1000);
pub(super) const HELLO: StepFlags = step_flags(0x2, 0x2000);
pub(super) const MAIL: StepFlags = step_flags(0x4, 0x4000);
pub(super) const RCPT: StepFlags = step_flags(0x8, 0x8000);
pub(super) const BODY: StepFlags = step_flags(0x10, 0x8_0000);
pub(super) const HEADER: StepFlags = step_flags(0x20, 0x80);
pub(super) const END_OF_HEADER: StepFlags = step_flags(0x40, 0x4_0000);
pub(super) const DATA: StepFlags = step_flags(0x200, 0x1_0000);

/// `SMFIP_HDR_LEADSPC`
const LEADING_SPACE: u32 = 0x10_0000;

/// `SMFIF_SETSYMLIST`
const SETS_MACROS: u32 = 0x100;

const fn step_flags(unwanted: u32, unanswered: u32) -> StepFlags {
    StepFlags { not_wanted: unwanted, no_reply: unanswered }
}

/// Result of the negotiation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NegotiatedOptions {
    version: u32,
    protocol_flags: u32,
    /// Macros chosen by the milter, by stage.
    macros: [Option<Vec<String>>; STAGES],
}

/// Returns the payload of the MTA's option negotiation packet.
pub(super) fn offer() -> [u8; 12] {
    let mut offer = [0; 12];
    for (at, number) in [VERSION, ACTIONS, PROTOCOL_FLAGS].into_iter().enumerate() {
        offer[4 * at..4 * at + 4].copy_from_slice(&number.to_be_bytes());
    }
    offer
}

impl NegotiatedOptions {
    /// Parses the milter's reply to the option negotiation.
    pub(super) fn parse(mut data: Bytes) -> Result<NegotiatedOptions, MilterProtocolError> {
        let malformed = MilterProtocolError::Malformed('O');
        if data.len() < 12 {
            return Err(malformed);
        }
        let (version, actions, steps) = (data.get_u32(), data.get_u32(), data.get_u32());
        if !(VERSION_MIN..=VERSION).contains(&version) {
            return Err(MilterProtocolError::Version(version));
        }
        if actions & !ACTIONS != 0 {
            return Err(MilterProtocolError::Actions(actions & !ACTIONS));
        }
        let mut options = NegotiatedOptions {
            version,
            // Flags that were not offered are ignored.
            protocol_flags: steps & PROTOCOL_FLAGS,
            macros: Default::default(),
        };
        while actions & SETS_MACROS != 0 && !data.is_empty() {
            let stage = packet::number(&mut data).ok_or(malformed.clone())?;
            let names = packet::string(&mut data).ok_or(malformed.clone())?;
            let stage = options.macros.get_mut(stage as usize);
            *stage.ok_or(malformed.clone())? = Some(macro_names(&names));
        }
        Ok(options)
    }

    /// True if the milter wants the command. `SMFIC_DATA` exists since version 4.
    pub(super) fn is_wanted(&self, step: StepFlags) -> bool {
        self.protocol_flags & step.not_wanted == 0 && (step != DATA || self.version >= 4)
    }

    /// True if the milter replies to the command.
    pub(super) fn is_answered(&self, step: StepFlags) -> bool {
        self.protocol_flags & step.no_reply == 0
    }

    /// True if header values keep the space after the colon. Otherwise it is stripped, and added
    /// back to values set by the milter.
    pub(super) fn keeps_leading_space(&self) -> bool {
        self.protocol_flags & LEADING_SPACE != 0
    }

    /// Macros that the milter chose for a stage.
    pub(super) fn macros(&self, stage: usize) -> Option<&[String]> {
        self.macros.get(stage)?.as_deref()
    }
}

/// Splits macro names, which may be in braces, and separated by spaces or commas.
fn macro_names(names: &[u8]) -> Vec<String> {
    let names = String::from_utf8_lossy(names);
    let names = names.split([' ', ',', '\t']).filter(|name| !name.is_empty());
    names.take(MACROS_MAX).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(version: u32, actions: u32, steps: u32, rest: &[u8]) -> Bytes {
        let mut data: Vec<u8> =
            [version, actions, steps].into_iter().flat_map(u32::to_be_bytes).collect();
        data.extend_from_slice(rest);
        data.into()
    }

    #[test]
    fn reads_what_a_filter_chooses() {
        let chosen = answer(6, 0x101, 0x10_0281, b"\0\0\0\x02{auth_authen}, i\0");
        let options = NegotiatedOptions::parse(chosen).unwrap();
        assert!(
            !options.is_wanted(CONNECT) && options.is_wanted(HELLO) && !options.is_wanted(DATA)
        );
        assert!(!options.is_answered(HEADER) && options.is_answered(BODY));
        assert!(options.keeps_leading_space());
        let names = ["{auth_authen}".to_owned(), "i".to_owned()];
        assert_eq!(options.macros(2), Some(&names[..]));
        assert_eq!(options.macros(0), None);
        // Old milters do not know DATA.
        let old = NegotiatedOptions::parse(answer(2, 0x1, 0, b"")).unwrap();
        assert!(!old.is_wanted(DATA) && old.is_wanted(MAIL));
    }

    #[test]
    fn refuses_what_cannot_be() {
        let parse = |answer| NegotiatedOptions::parse(answer).unwrap_err();
        assert_eq!(parse(answer(7, 0, 0, b"")), MilterProtocolError::Version(7));
        assert_eq!(parse(answer(1, 0, 0, b"")), MilterProtocolError::Version(1));
        assert_eq!(parse(answer(6, 0x201, 0, b"")), MilterProtocolError::Actions(0x200));
        for rest in [&b"\0\0"[..], b"\0\0\0\x07i\0", b"\0\0\0\x01i"] {
            assert_eq!(parse(answer(6, 0x100, 0, rest)), MilterProtocolError::Malformed('O'));
        }
        assert_eq!(parse(Bytes::from_static(b"\0\0\0\x06")), MilterProtocolError::Malformed('O'));
    }
}
