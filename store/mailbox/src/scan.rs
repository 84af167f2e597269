//! Scans of key ranges.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, prefix_end};

/// Stored key and value.
pub(crate) type KeyValue = (Vec<u8>, Vec<u8>);

/// Scans a range of keys in ascending order. An error of `visit` ends the scan.
pub(crate) fn scan(
    view: &dyn ReadView,
    space: KeySpace,
    start: &[u8],
    end: &[u8],
    visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, KvError>,
) -> Result<(), KvError> {
    scan_in(view, space, (start, end), ScanDirection::Forward, visit)
}

/// Scans the keys with a prefix in ascending order. An error of `visit` ends the scan.
pub(crate) fn scan_prefix(
    view: &dyn ReadView,
    space: KeySpace,
    prefix: &[u8],
    visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, KvError>,
) -> Result<(), KvError> {
    scan(view, space, prefix, &prefix_end(prefix), visit)
}

/// Scans a range of keys in either direction. An error of `visit` ends the scan.
pub(crate) fn scan_in(
    view: &dyn ReadView,
    space: KeySpace,
    (start, end): (&[u8], &[u8]),
    direction: ScanDirection,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, KvError>,
) -> Result<(), KvError> {
    let mut failed = None;
    view.scan(space, start, end, direction, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}

/// Scans a range of keys in either direction, and lets `visit` seek. An error of `visit` ends the
/// scan.
pub(crate) fn skip_scan(
    view: &dyn ReadView,
    space: KeySpace,
    (start, end): (&[u8], &[u8]),
    direction: ScanDirection,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ScanStep, KvError>,
) -> Result<(), KvError> {
    let mut failed = None;
    view.skip_scan(space, start, end, direction, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failed = Some(error);
            ScanStep::Stop
        })
    })?;
    failed.map_or(Ok(()), Err)
}

/// Returns the first keys of a range in the index space, at most `limit`.
pub(crate) fn first_keys(
    view: &dyn ReadView,
    start: &[u8],
    end: &[u8],
    limit: usize,
) -> Result<Vec<Vec<u8>>, KvError> {
    let mut keys = Vec::new();
    if limit == 0 || start >= end {
        return Ok(keys);
    }
    scan(view, KeySpace::Index, start, end, |key, _| {
        keys.push(key.to_vec());
        Ok(continue_if(keys.len() < limit))
    })?;
    Ok(keys)
}

/// Returns the first key-value pairs of a range in the index space, at most `limit` but at least one
/// if there is any.
pub(crate) fn first_key_values(
    view: &dyn ReadView,
    start: &[u8],
    end: &[u8],
    limit: u32,
) -> Result<Vec<KeyValue>, KvError> {
    let mut pairs = Vec::new();
    scan(view, KeySpace::Index, start, end, |key, value| {
        pairs.push((key.to_vec(), value.to_vec()));
        Ok(continue_if(pairs.len() < limit as usize))
    })?;
    Ok(pairs)
}

/// Returns all key-value pairs with a prefix.
pub(crate) fn all_key_values(
    view: &dyn ReadView,
    space: KeySpace,
    prefix: &[u8],
) -> Result<Vec<KeyValue>, KvError> {
    let mut pairs = Vec::new();
    scan_prefix(view, space, prefix, |key, value| {
        pairs.push((key.to_vec(), value.to_vec()));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(pairs)
}

/// Returns the control flow that continues a scan if `wanted` is true, and breaks otherwise.
pub(crate) fn continue_if(wanted: bool) -> ControlFlow<()> {
    match wanted {
        true => ControlFlow::Continue(()),
        false => ControlFlow::Break(()),
    }
}
