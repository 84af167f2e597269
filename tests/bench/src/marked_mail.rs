//! Realistic mail with words at known places, so that the result of a search can be checked.

use mailrook_tests::corpus::Message;

use super::mail_sets::realistic_mail;

const SEED: u64 = 5;

/// Words that are each in one of 4,000 messages.
pub(crate) const RARE: WordClass = WordClass {
    words: [
        "porcupine",
        "marmalade",
        "labyrinth",
        "saxophone",
        "gazpacho",
        "hyacinth",
        "obsidian",
        "zeppelin",
    ],
    first_uid: 2,
    period: 4_000,
};
/// Words that are each in one of 32 messages.
pub(crate) const COMMON: WordClass = WordClass {
    words: [
        "kangaroo",
        "pistachio",
        "tarpaulin",
        "xylophone",
        "mahogany",
        "avalanche",
        "turquoise",
        "blizzard",
    ],
    first_uid: 3,
    period: 32,
};

/// Words of one frequency, each in different messages.
pub(crate) struct WordClass {
    words: [&'static str; 8],
    first_uid: u32,
    period: u32,
}

/// A word, and the messages that contain it.
#[derive(Clone, Copy)]
pub(crate) struct Word {
    pub(crate) text: &'static str,
    first_uid: u32,
    period: u32,
}

impl WordClass {
    /// The words. Steps of four keep them out of multipart messages, whose end is no text.
    pub(crate) fn words(&self) -> [Word; 8] {
        std::array::from_fn(|at| Word {
            text: self.words[at],
            first_uid: self.first_uid + 4 * at as u32,
            period: self.period,
        })
    }
}

impl Word {
    /// UIDs of the messages with the word, among the first `messages`.
    pub(crate) fn uids(self, messages: usize) -> Vec<u32> {
        (self.first_uid..=messages as u32).step_by(self.period as usize).collect()
    }
}

/// Endless mail, in the order of its UIDs from 1.
pub(crate) fn marked_mail() -> impl Iterator<Item = Message> {
    let words = [RARE.words(), COMMON.words()].concat();
    (1_u32..).zip(realistic_mail(SEED)).map(move |(uid, mut message)| {
        for word in words.iter().filter(|word| uid % word.period == word.first_uid) {
            message.bytes.extend(format!("{}\r\n", word.text).bytes());
        }
        message
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_in_exactly_the_expected_plain_text_messages() {
        let texts = marked_mail().take(70).map(|message| String::from_utf8(message.bytes).unwrap());
        let texts: Vec<_> = texts.collect();
        for word in [RARE.words(), COMMON.words()].concat() {
            let found = (1..).zip(&texts).filter(|(_, text)| text.contains(word.text));
            let (uids, found): (Vec<u32>, Vec<&String>) = found.unzip();
            assert_eq!(uids, word.uids(texts.len()), "{}", word.text);
            assert!(found.iter().all(|text| !text.contains("multipart/")));
        }
    }
}
