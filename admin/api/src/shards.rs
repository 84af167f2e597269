//! Human-readable lists of shards.

use mailrook_types::ShardId;

/// Formats a list such as `the meta group and shards 1 to 8`.
pub fn list_shards(shards: &[ShardId]) -> String {
    let mut numbers: Vec<u32> = shards.iter().map(|shard| shard.0).collect();
    numbers.sort_unstable();
    numbers.dedup();
    let has_meta = numbers.first() == Some(&ShardId::META.0);
    let others = numbers.split_off(usize::from(has_meta));
    let word = if others.len() == 1 { "shard" } else { "shards" };
    match (has_meta, others.is_empty()) {
        (_, true) => "the meta group".to_owned(),
        (true, false) => format!("the meta group and {word} {}", ranges(&others)),
        (false, false) => format!("{word} {}", ranges(&others)),
    }
}

/// Formats ascending numbers as ranges, such as `1, 2, 4 to 7`.
fn ranges(numbers: &[u32]) -> String {
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    let run = |run: &[u32]| match run {
        [first, _, .., last] => format!("{first} to {last}"),
        few => few.iter().map(u32::to_string).collect::<Vec<_>>().join(", "),
    };
    runs.map(run).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_named_once() {
        for (shards, words) in [
            (&[0][..], "the meta group"),
            (&[7], "shard 7"),
            (&[2, 1], "shards 1, 2"),
            (&[0, 1], "the meta group and shard 1"),
            (&[0, 1, 2, 3, 5, 6, 9, 8, 7, 11], "the meta group and shards 1 to 3, 5 to 9, 11"),
        ] {
            let shards: Vec<ShardId> = shards.iter().copied().map(ShardId).collect();
            assert_eq!(list_shards(&shards), words);
        }
    }
}
