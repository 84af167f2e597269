//! Catch-up from a leader that cannot read a body.

use mailrook_kv::{KeySpace, LOST_BODY};

use super::{BODY, CORRUPT, Pairs, attempt, body_keys, pairs_of, store_of};

const INTACT: &[u8] = b"intact";

/// State with one body, whose record has this version and whose first chunk has this value.
fn state(version: u8, first: Option<&[u8]>) -> Pairs {
    let mut pairs = Pairs::new();
    pairs.insert((KeySpace::Index, vec![BODY]), vec![2, version]);
    pairs.insert((KeySpace::Body, vec![BODY, 1]), vec![version]);
    pairs.extend(first.map(|value| ((KeySpace::Body, vec![BODY, 0]), value.to_vec())));
    pairs
}

#[tokio::test(start_paused = true)]
async fn intact_chunk_of_either_side_survives_and_a_lost_one_is_marked() {
    let values = [Some(INTACT), Some(CORRUPT), Some(LOST_BODY), None];
    for theirs in values {
        for own in values {
            let (leader, replica) = (store_of(&state(2, theirs)), store_of(&state(1, own)));
            attempt(&leader, &replica, Some(body_keys), usize::MAX).await.unwrap();
            let expected = match theirs == Some(INTACT) {
                true => theirs,
                false => own.or(theirs.and(Some(LOST_BODY))),
            };
            assert_eq!(pairs_of(&replica), state(2, expected), "{theirs:?}, {own:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn placeholder_of_a_restore_is_no_intact_copy() {
    let leader = store_of(&state(2, Some(CORRUPT)));
    let replica = store_of(&state(1, Some([0].as_slice())));
    attempt(&leader, &replica, Some(body_keys), usize::MAX).await.unwrap();
    assert_eq!(pairs_of(&replica), state(2, Some(LOST_BODY)));
}
