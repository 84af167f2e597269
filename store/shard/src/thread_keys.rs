//! Keys that assign emails to threads. The proposer derives each key from the subject and a message
//! ID that the email has or refers to, so that equal keys meet the criterion of RFC 8621 §3. The
//! keys are stored at the start of the email's details, the rest of which is opaque to the state
//! machine.

use crate::limits::THREAD_KEYS_MAX;

/// Version byte of message details that contain thread keys (the third format). It is followed by a
/// length byte, and then by the little-endian keys.
const VERSION_WITH_KEYS: u8 = 2;

/// Version byte of the fourth format, which starts like the third.
const VERSION_WITH_SUMMARY: u8 = 3;

/// Reads the thread keys at the start of a message's details. Returns `None` for the older formats
/// without keys, which were stored below feature level 12.
pub fn read_thread_keys(detail: &[u8]) -> Option<Vec<u64>> {
    let [VERSION_WITH_KEYS | VERSION_WITH_SUMMARY, len, rest @ ..] = detail else {
        return None;
    };
    let (keys, []) = rest.get(..usize::from(*len))?.as_chunks::<8>() else {
        return None;
    };
    Some(distinct_thread_keys(keys.iter().map(|key| u64::from_le_bytes(*key))))
}

/// Returns the first distinct thread keys, up to the limit per email.
pub fn distinct_thread_keys(keys: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut distinct = Vec::new();
    for key in keys {
        if distinct.len() < THREAD_KEYS_MAX && !distinct.contains(&key) {
            distinct.push(key);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_first() {
        let mut detail = vec![2, 24];
        for key in [7u64, 9, 7] {
            detail.extend_from_slice(&key.to_le_bytes());
        }
        detail.extend_from_slice(b"rest");
        assert_eq!(read_thread_keys(&detail), Some(vec![7, 9]));
        assert_eq!(read_thread_keys(&[2, 0]), Some(Vec::new()));
        for invalid in [&b""[..], &[2], &[2, 8, 1], &[2, 3, 1, 1, 1], &[1, 0]] {
            assert_eq!(read_thread_keys(invalid), None);
        }
    }
}
