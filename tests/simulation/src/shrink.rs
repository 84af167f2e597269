//! Shortens a failing list of events, by delta debugging (Zeller and Hildebrandt, 2002).

use std::io;

/// Removes ever smaller runs of `events` while `fails` holds, with at most `attempts` calls.
pub fn shrink(
    mut events: Vec<usize>,
    mut attempts: usize,
    mut fails: impl FnMut(&[usize]) -> io::Result<bool>,
) -> io::Result<Vec<usize>> {
    let mut size = events.len();
    while size > 1 {
        size = size.div_ceil(2);
        // From the end, as events after the violation cannot matter.
        let mut end = events.len();
        while end > 0 && attempts > 0 {
            let start = end.saturating_sub(size);
            let fewer = [&events[..start], &events[end..]].concat();
            if fails(&fewer)? {
                events = fewer;
            }
            (end, attempts) = (start, attempts - 1);
        }
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_events_that_cause_the_failure_remain() {
        let fails = |events: &[usize]| Ok([3, 40, 41].iter().all(|it| events.contains(it)));
        assert_eq!(shrink((0..100).collect(), 100, fails).unwrap(), [3, 40, 41]);
        assert_eq!(shrink((0..100).collect(), 1, fails).unwrap().len(), 50);
    }
}
