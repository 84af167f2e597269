//! Sites in a backup location.
//!
//! The first site's repository is the location itself. Each later one, restored or started afresh,
//! has its own repository in `sites/NNNN`. The path `sites/0001` does not exist, and names the first.
//!
//! Numbers only rise. A restore from site `s` becomes site `n`, and skips UIDs `n - s` times. It
//! thereby passes every earlier restore, including one that was lost before its first snapshot.

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use crate::{
    BackupError, BackupTarget, SnapshotSummary,
    latest::unless_damaged,
    repository::Repository,
    storage::{self, Storage},
};

const FOLDER: &str = "sites";

/// Number of the site that is stored in the location itself.
const FIRST: u32 = 1;

/// File with the highest number that a restore has reserved, as text.
const RESERVED_FILE: &str = "sites/reserved";

/// File with the highest number that a cluster has taken for its backups, as text.
const TAKEN_FILE: &str = "sites/taken";

/// Number of skips at which the count starts over, so that nightly restore drills cannot use up the
/// UIDs. It covers a sixteenth of them.
const SKIPS_MAX: u32 = 256;

/// Backups of one cluster.
#[derive(Clone, Debug)]
pub struct Site {
    /// Repository of the site.
    pub target: BackupTarget,
    /// Path that selects exactly this site.
    pub path: String,
    /// End of its backups, in Unix milliseconds; `None` without a snapshot.
    pub last_ms: Option<i64>,
    /// Readable snapshots, oldest first.
    pub snapshots: Vec<SnapshotSummary>,
}

impl Site {
    /// True if both sites have written backups at the same time, as a site and its rehearsal do. Neither
    /// is then the other's successor.
    pub fn overlaps(&self, other: &Site) -> bool {
        let outlasts_start = |site: &Site, of: &Site| {
            of.snapshots.first().is_some_and(|first| site.last_ms > Some(first.time_ms))
        };
        self.target != other.target && outlasts_start(self, other) && outlasts_start(other, self)
    }
}

/// Lists the sites in `target`, by the end of their backups, latest first. A path that names a site
/// yields only that one. Empty if there is no repository.
pub fn sites(target: &BackupTarget) -> Result<Vec<Site>, BackupError> {
    let (location, named) = target.split_site();
    let numbers = match named {
        Some(number) => vec![number],
        None => site_numbers(&*storage::open(&location)?)?,
    };
    let mut sites = Vec::new();
    for number in numbers {
        sites.extend(read_site(&location, number)?);
    }
    sites.sort_by_key(|site| Reverse(site.last_ms));
    Ok(sites)
}

/// Lists the sites that began after the one in the repository `own`, and have written since `since_ms`.
pub fn later_sites(own: &BackupTarget, since_ms: i64) -> Result<Vec<Site>, BackupError> {
    let (location, named) = own.split_site();
    let mut later = Vec::new();
    for number in site_numbers(&*storage::open(&location)?)? {
        if number > named.unwrap_or(FIRST) {
            later
                .extend(read_site(&location, number)?.filter(|site| site.last_ms > Some(since_ms)));
        }
    }
    Ok(later)
}

/// Finds the repository to read in `target`: that of the newest site with a `wanted` snapshot, or
/// else with any. The repository that `own` returns takes precedence over newer ones.
pub fn find_site(
    target: &BackupTarget,
    own: impl FnOnce() -> Option<String>,
    wanted: impl Fn(&SnapshotSummary) -> bool,
) -> Result<BackupTarget, BackupError> {
    let (location, named) = target.split_site();
    if named.is_some() || site_numbers(&*storage::open(&location)?)? == [FIRST] {
        return Ok(location.site(named.unwrap_or(FIRST)));
    }
    let (mut sites, own) = (sites(&location)?, own());
    sites.sort_by_key(|site| !own.as_deref().is_some_and(|own| site.target.is_at(own)));
    let found = sites.iter().find(|site| site.snapshots.iter().any(&wanted));
    let found = found.or_else(|| sites.iter().find(|site| site.last_ms.is_some()));
    Ok(found.map_or(location, |site| site.target.clone()))
}

/// Takes an unused repository in `target` for a cluster that continues none of its sites. That is
/// `target` itself if it holds no site.
pub fn take_site(target: &BackupTarget) -> Result<BackupTarget, BackupError> {
    if sites(target)?.is_empty() {
        return Ok(target.clone());
    }
    let (location, _) = target.split_site();
    let storage = storage::open(&location)?;
    let number = read_number(&*storage, RESERVED_FILE)?.max(last_taken(&*storage)? + 1);
    storage.write(TAKEN_FILE, number.to_string().into())?;
    Ok(location.site(number))
}

/// Site that a restore is about to create.
pub struct NextSite {
    /// Number of times that the restore must skip UIDs and other numbers.
    pub skips: u32,
    number: u32,
    storage: Arc<dyn Storage>,
}

impl NextSite {
    /// Plans a restore from the repository `source`. Writes nothing.
    pub fn after(source: &BackupTarget) -> Result<NextSite, BackupError> {
        let (location, named) = source.split_site();
        let (storage, own) = (storage::open(&location)?, named.unwrap_or(FIRST));
        let last = read_number(&*storage, RESERVED_FILE)?.max(last_taken(&*storage)?).max(own);
        Ok(NextSite { skips: 1 + (last - own) % SKIPS_MAX, number: last + 1, storage })
    }

    /// Makes later restores skip further. Call this before the restored site can serve.
    pub fn reserve(&self) -> Result<(), BackupError> {
        if read_number(&*self.storage, RESERVED_FILE)? >= self.number {
            return Ok(());
        }
        self.storage.write(RESERVED_FILE, self.number.to_string().into())
    }
}

impl BackupTarget {
    /// Splits a path that names a site into the location and the site's number.
    pub fn split_site(&self) -> (BackupTarget, Option<u32>) {
        let text = self.to_string();
        let last = text.trim_end_matches('/').rsplit_once(&format!("/{FOLDER}/"));
        let number = last.and_then(|(_, name)| parse_name(name));
        let mut location = self.clone();
        match &mut location {
            _ if number.is_none() => {}
            BackupTarget::Folder(path) => {
                path.pop();
                path.pop();
            }
            // In `s3://sites/0002`, the folder's name is that of the bucket.
            BackupTarget::Bucket(bucket) if !bucket.prefix.contains('/') => {
                return (self.clone(), None);
            }
            BackupTarget::Bucket(bucket) => {
                bucket.prefix = bucket.prefix.rsplitn(3, '/').nth(2).unwrap_or("").to_owned();
            }
        }
        (location, number)
    }

    /// True if `path` is this location, apart from trailing slashes.
    pub fn is_at(&self, path: &str) -> bool {
        self.to_string().trim_end_matches('/') == path.trim_end_matches('/')
    }

    /// Path that selects exactly the site in this repository, even if there are newer ones.
    pub fn exact_path(&self) -> String {
        let (location, number) = self.split_site();
        location.site_path(number.unwrap_or(FIRST)).to_string()
    }

    /// Repository of a site in this location.
    fn site(&self, number: u32) -> BackupTarget {
        if number == FIRST { self.clone() } else { self.site_path(number) }
    }

    fn site_path(&self, number: u32) -> BackupTarget {
        let (mut site, below) = (self.clone(), format!("{FOLDER}/{number:04}"));
        match &mut site {
            BackupTarget::Folder(path) => path.push(below),
            BackupTarget::Bucket(bucket) if bucket.prefix.is_empty() => bucket.prefix = below,
            BackupTarget::Bucket(bucket) => bucket.prefix += &format!("/{below}"),
        }
        site
    }
}

fn parse_name(name: &str) -> Option<u32> {
    let number = u32::from(name.parse::<u16>().ok()?);
    (number >= FIRST && name == format!("{number:04}")).then_some(number)
}

/// Lists the numbers that may have a repository, highest first.
fn site_numbers(storage: &dyn Storage) -> Result<Vec<u32>, BackupError> {
    let names = match storage.list_folders(FOLDER) {
        Err(BackupError::NoRepository { .. }) => Vec::new(),
        names => names?,
    };
    let mut numbers = Vec::from_iter(names.iter().filter_map(|name| parse_name(name)));
    numbers.push(FIRST);
    numbers.sort_unstable_by_key(|number| Reverse(*number));
    numbers.dedup();
    Ok(numbers)
}

fn last_taken(storage: &dyn Storage) -> Result<u32, BackupError> {
    let taken = read_number(storage, TAKEN_FILE)?;
    Ok(site_numbers(storage)?.into_iter().fold(taken, u32::max))
}

/// Reads a counter; 0 if it is missing or damaged.
fn read_number(storage: &dyn Storage, name: &str) -> Result<u32, BackupError> {
    let file = match storage.read(name) {
        Err(BackupError::NoRepository { .. }) => None,
        file => unless_damaged(file)?,
    };
    let number = file.and_then(|file| String::from_utf8(file).ok()?.trim().parse::<u16>().ok());
    Ok(number.map_or(0, u32::from))
}

fn read_site(location: &BackupTarget, number: u32) -> Result<Option<Site>, BackupError> {
    let target = location.site(number);
    let repository = match Repository::open(storage::open(&target)?, &target) {
        Err(BackupError::NoRepository { .. }) => return Ok(None),
        repository => repository?,
    };
    let (snapshots, _) = repository.snapshots(&HashMap::new())?;
    let archived_ms = unless_damaged(repository.log_end())?.map_or(i64::MIN, |end| end.time_ms);
    let last_ms = snapshots.last().map(|last| last.recovery_point_ms().max(archived_ms));
    Ok(Some(Site { target, path: location.site_path(number).to_string(), last_ms, snapshots }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::{self, State};

    /// Starts another cluster in `location`, with a snapshot at each time.
    fn add_site(location: &BackupTarget, times_ms: &[i64]) -> BackupTarget {
        let site = support::Site::at(tempfile::tempdir().unwrap(), take_site(location).unwrap());
        let writer = site.create();
        for time_ms in times_ms {
            site.back_up(&writer, &[(0, &State::random(1, 1))], *time_ms);
        }
        site.target.clone()
    }

    #[test]
    fn reader_gets_the_newest_site_with_a_snapshot_unless_told_otherwise() {
        let place = support::Site::new();
        let location = &place.target;
        assert!(sites(location).unwrap().is_empty());
        let [first, second, third] =
            [&[1000][..], &[2000], &[]].map(|times_ms| add_site(location, times_ms));
        assert_eq!(first, *location);
        assert!(third.to_string().ends_with("/backup/sites/0003"));
        let listed = sites(location).unwrap();
        let ends = Vec::from_iter(listed.iter().map(|site| site.last_ms));
        assert_eq!(ends, [Some(2000), Some(1000), None]);
        assert!(listed.iter().all(|site| site.target.exact_path() == site.path));

        let find = |path: &BackupTarget, own: Option<&BackupTarget>, at_ms: i64| {
            let own = || own.map(ToString::to_string);
            find_site(path, own, |snapshot| snapshot.time_ms <= at_ms).unwrap()
        };
        assert_eq!(find(location, None, i64::MAX), second);
        assert_eq!(find(location, None, 1500), first);
        assert_eq!(find(location, Some(&first), i64::MAX), first);
        assert_eq!(find(location, Some(&third), i64::MAX), second);
        assert_eq!(find(&listed[1].path.parse().unwrap(), Some(&second), i64::MAX), first);
    }

    #[test]
    fn later_site_is_listed_while_it_writes() {
        let place = support::Site::new();
        let [first, second, _] =
            [&[1000, 3000][..], &[2000], &[]].map(|times_ms| add_site(&place.target, times_ms));
        let list =
            |own, ms| Vec::from_iter(later_sites(own, ms).unwrap().into_iter().map(|of| of.target));
        assert_eq!(list(&first, 1500), std::slice::from_ref(&second));
        assert_eq!([list(&first, 2500), list(&second, 0)], [[], []]);
    }

    #[test]
    fn each_restore_skips_further_than_all_before_it() {
        let place = support::Site::new();
        let first = add_site(&place.target, &[1000]);
        let restore = |source: &BackupTarget| {
            let next = NextSite::after(source).unwrap();
            next.reserve().unwrap();
            next.skips
        };
        assert_eq!(NextSite::after(&first).unwrap().skips, 1);
        // The first restored site is lost before it backs up.
        assert_eq!([restore(&first), restore(&first)], [1, 2]);
        let third = add_site(&place.target, &[2000]);
        // That site has skipped twice already, so these reach 3, 4 and 5.
        assert_eq!([restore(&third), restore(&first), restore(&third)], [1, 4, 3]);
        assert_ne!(take_site(&place.target).unwrap(), take_site(&place.target).unwrap());
    }

    #[test]
    fn path_of_a_site_is_split_from_its_location() {
        for location in ["/mnt/backup", "s3://bucket", "s3://sites", "s3://bucket/mail/one"] {
            let location: BackupTarget = location.parse().unwrap();
            assert_eq!(location.site(12).split_site(), (location.clone(), Some(12)));
        }
        for other in ["/mnt/sites/2", "/mnt/sites/0002/mail", "s3://sites/0002"] {
            let other: BackupTarget = other.parse().unwrap();
            assert_eq!(other.split_site(), (other.clone(), None));
        }
    }
}
