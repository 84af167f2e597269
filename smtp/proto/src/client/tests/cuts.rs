//! Loss of the connection, or silence of the remote, at every byte of a conversation: an uncommitted message is not
//! sent, a committed one without a reply is unknown, and a reply counts.

use super::*;

/// Replies of the remote to each command line, and to the end of a message.
struct Remote {
    extensions: &'static str,
    lmtp: bool,
    heard: Vec<u8>,
    text: bool,
}

impl Remote {
    /// Replies to the written lines; text is skipped.
    fn hear(&mut self, written: &mut Vec<u8>, verdicts: &[&str]) -> String {
        self.heard.append(written);
        let mut said = String::new();
        while let Some(end) = memchr::memmem::find(&self.heard, b"\r\n") {
            let line: Vec<u8> = self.heard.drain(..end + 2).collect();
            let line = String::from_utf8(line).unwrap();
            let word = line.split([' ', '\r']).next().unwrap();
            let verdict = if self.lmtp { verdicts } else { &verdicts[..1] };
            match word {
                "." => {
                    self.text = false;
                    verdict.iter().for_each(|verdict| said.push_str(verdict));
                }
                _ if self.text => {}
                "EHLO" | "LHLO" => said.push_str(self.extensions),
                "DATA" => {
                    self.text = true;
                    said.push_str("354 go\r\n");
                }
                "BDAT" => {
                    let octets: usize = line.split([' ', '\r']).nth(1).unwrap().parse().unwrap();
                    if self.heard.len() < octets {
                        self.heard.splice(0..0, line.into_bytes());
                        return said;
                    }
                    self.heard.drain(..octets);
                    verdict.iter().for_each(|verdict| said.push_str(verdict));
                }
                _ => said.push_str("250 ok\r\n"),
            }
        }
        said
    }
}

/// Runs a conversation in which the remote sends only `limit` bytes, followed by `end`. Returns the outcomes, the
/// number of final replies that were sent, and the number of bytes of the complete conversation.
fn cut(
    plan: &Plan,
    extensions: &'static str,
    verdicts: &[&str],
    limit: usize,
    end: fn(&mut SmtpClient),
) -> (Rig, usize, usize) {
    let lmtp = plan.config.protocol == RemoteProtocol::Lmtp;
    let mut remote = Remote { extensions, lmtp, heard: Vec::new(), text: false };
    let mut rig = Rig::new(plan.clone(), usize::MAX);
    rig.pump();
    let (mut waiting, mut said, mut of_verdict) = ("220 x\r\n".to_owned().into_bytes(), 0, 0);
    loop {
        while !waiting.is_empty() && said < limit {
            let byte = waiting.remove(0);
            of_verdict += usize::from(rig.committed > 0);
            said += 1;
            rig.receive(&[byte]);
        }
        if said == limit {
            break;
        }
        let mut written = std::mem::take(&mut rig.written);
        waiting = remote.hear(&mut written, verdicts).into_bytes();
        if waiting.is_empty() {
            break;
        }
    }
    end(&mut rig.client);
    rig.pump();
    (rig, of_verdict, said)
}

fn lost(client: &mut SmtpClient) {
    client.connection_lost();
}

fn silent(client: &mut SmtpClient) {
    client.close_if_expired(Duration::MAX);
}

const EVERYTHING: &str = "250-x\r\n250-PIPELINING\r\n250-CHUNKING\r\n250 DSN\r\n";
const NOTHING: &str = "250 x\r\n";

#[test]
fn at_every_byte_of_the_remote() {
    let stored = ["250 2.0.0 stored\r\n", "452 4.2.2 full\r\n"];
    for (plan, extensions) in
        [(smtp(), EVERYTHING), (smtp(), NOTHING), (lmtp(), EVERYTHING), (lmtp(), NOTHING)]
    {
        let plan =
            Plan { envelopes: vec![envelope(&["c@d.test", "e@d.test"])], quits: false, ..plan };
        let (_, _, whole) = cut(&plan, extensions, &stored, usize::MAX, lost);
        for limit in 0..=whole {
            for (end, timed_out) in [(lost as fn(&mut SmtpClient), false), (silent, true)] {
                let (rig, of_verdict, _) = cut(&plan, extensions, &stored, limit, end);
                let told = format!("{:?}", rig.told);
                let Some(outcomes) = rig.outcomes.first() else {
                    assert!(limit < 7 + extensions.len(), "no outcome: {told}");
                    continue;
                };
                for (index, outcome) in outcomes.iter().enumerate() {
                    let answers =
                        if plan.config.protocol == RemoteProtocol::Lmtp { index + 1 } else { 1 };
                    let due: usize = stored[..answers].iter().map(|answer| answer.len()).sum();
                    let right = match outcome {
                        RecipientOutcome::NotSent(_) => rig.committed == 0,
                        RecipientOutcome::Unknown(ended) => {
                            rig.committed == 1
                                && of_verdict < due
                                && timed_out
                                    == matches!(
                                        ended,
                                        DisconnectReason::TimedOut(SentCommand::EndOfMessage(_))
                                    )
                        }
                        RecipientOutcome::Delivered { .. } => of_verdict >= due && answers == 1,
                        RecipientOutcome::Deferred(_) => of_verdict >= due && answers == 2,
                        _ => false,
                    };
                    assert!(right, "after {limit} of {whole} bytes, {index}: {told}");
                }
            }
        }
    }
}

#[test]
fn at_every_byte_of_the_client() {
    for extensions in [EVERYTHING, NOTHING] {
        let stored = ["250 2.0.0 stored\r\n"];
        let run = |limit: usize| {
            let mut remote = Remote { extensions, lmtp: false, heard: Vec::new(), text: false };
            let mut rig = Rig::new(Plan { quits: false, ..smtp() }, 1);
            rig.pump();
            rig.receive(b"220 x\r\n");
            let mut heard = 0;
            loop {
                let room = (limit - heard).min(rig.written.len());
                let mut written: Vec<u8> = rig.written.drain(..room).collect();
                heard += room;
                let answers = remote.hear(&mut written, &stored);
                rig.receive(answers.as_bytes());
                if answers.is_empty() && (rig.written.is_empty() || heard == limit) {
                    break;
                }
            }
            rig.client.connection_lost();
            rig.pump();
            (rig, heard)
        };
        let (rig, whole) = run(usize::MAX);
        assert_eq!(rig.outcomes.len(), 1);
        for limit in 0..=whole {
            let (rig, _) = run(limit);
            let outcome = rig.outcomes.first().map(|outcomes| &outcomes[0]);
            match outcome {
                // Without the end the remote cannot have the message; the client only knows what it has written.
                Some(RecipientOutcome::Unknown(_)) => assert!(rig.committed == 1 && limit < whole),
                Some(RecipientOutcome::NotSent(_)) => assert_eq!(rig.committed, 0),
                Some(RecipientOutcome::Delivered { .. }) => assert_eq!(limit, whole),
                None => assert!(limit < "EHLO out.test\r\n".len()),
                other => panic!("{other:?}"),
            }
        }
    }
}
