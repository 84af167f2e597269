//! Reading objects from packs.

use std::{collections::HashMap, ops::Range, sync::Arc};

use mailrook_pacing::BytePacer;
use parking_lot::{Mutex, RwLock};

use crate::{
    BackupError, Identity,
    age::{self, DecryptedChunks, PayloadKey},
    known::KnownObjects,
    pack::PackId,
    parallel,
    rate::new_pacer,
    repository::Repository,
    scratch::ScratchSpace,
    secrets::ObjectId,
};

/// Objects separated by at most this many bytes are read in one request.
const GAP_BYTES_MAX: u64 = 256 * 1024;
/// Number of concurrent read requests to the backup storage.
const REQUESTS: usize = 8;
/// Maximum number of packs whose keys are cached: 40 MB for 2 TB. A cluster restore reads the packs
/// of a shard in random order.
const OPEN_PACKS_MAX: usize = 65_536;

/// Reads objects by id.
pub(crate) struct ObjectReader {
    pub(crate) repository: Repository,
    pub(crate) identity: Identity,
    pub(crate) known: RwLock<KnownObjects>,
    packs: Mutex<HashMap<PackId, Arc<OpenPack>>>,
    pub(crate) rate: BytePacer,
}

/// Pack whose header is decrypted.
struct OpenPack {
    header_len: u64,
    plain_len: u64,
    key: PayloadKey,
}

/// An object's location in a decrypted pack, and its position in the result.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    pack: PackId,
    begin: u64,
    end: u64,
    at: usize,
}

impl ObjectReader {
    /// Reads the index of every pack.
    pub(crate) fn new(
        repository: Repository,
        identity: Identity,
        scratch: ScratchSpace,
    ) -> Result<ObjectReader, BackupError> {
        let known = RwLock::new(KnownObjects::default());
        known.write().set_scratch(scratch);
        repository.refresh(&known)?;
        Ok(ObjectReader { repository, identity, known, packs: Mutex::default(), rate: new_pacer() })
    }

    /// Returns the first of `ids` that exists in the repository.
    pub(crate) fn find_one(
        &self,
        ids: impl Iterator<Item = ObjectId>,
    ) -> Result<Option<ObjectId>, BackupError> {
        let known = self.known.read();
        for id in ids {
            if !known.copies(id)?.is_empty() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Reads objects, in the order of `ids`.
    pub(crate) fn read(&self, ids: &[ObjectId]) -> Result<Vec<Vec<u8>>, BackupError> {
        let mut places = Vec::with_capacity(ids.len());
        for (at, id) in ids.iter().enumerate() {
            let (pack, range) = self.locate(*id)?;
            places.push(Place { pack, begin: range.start, end: range.end, at });
        }
        places.sort_unstable();
        let objects = Mutex::new(vec![Vec::new(); ids.len()]);
        let requests = requests(&places, self.repository.storage.range_bytes_max());
        parallel::for_each(REQUESTS, &requests, |places| {
            let (Some(first), Some(end)) =
                (places.first(), places.iter().map(|place| place.end).max())
            else {
                return Ok(());
            };
            let chunks = match self.read_pack(first.pack, first.begin..end) {
                // The damage may lie between the objects, or a later backup may have stored them
                // again.
                Err(error) if error.is_damage() => {
                    for place in *places {
                        let object = self.read_any_copy(ids[place.at])?;
                        objects.lock()[place.at] = object;
                    }
                    return Ok(());
                }
                chunks => chunks?,
            };
            for place in *places {
                let object = chunks.copy_range(place.begin..place.end);
                objects.lock()[place.at] = object;
            }
            Ok(())
        })?;
        Ok(objects.into_inner())
    }

    /// Finds the pack that contains an object, and the object's range in it.
    fn locate(&self, id: ObjectId) -> Result<(PackId, Range<u64>), BackupError> {
        self.try_copies(id, |pack, place| Ok((pack, place)))
    }

    fn read_any_copy(&self, id: ObjectId) -> Result<Vec<u8>, BackupError> {
        self.try_copies(id, |pack, place| {
            Ok(self.read_pack(pack, place.clone())?.copy_range(place))
        })
    }

    /// Calls `attempt` for each copy of an object until one succeeds. Packs known to be damaged are
    /// tried last.
    fn try_copies<T>(
        &self,
        id: ObjectId,
        attempt: impl Fn(PackId, Range<u64>) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let mut copies = self.known.read().copies(id)?;
        copies.sort_by_key(|(pack, _)| pack.is_damaged);
        let mut failure: Option<BackupError> = None;
        for (pack, place) in copies {
            let result = self.open_pack(pack.id).and_then(|_| attempt(pack.id, place));
            match result {
                Ok(found) => return Ok(found),
                // Do not report an object as lost while one of its copies is merely unreachable.
                Err(error) if failure.as_ref().is_none_or(BackupError::is_damage) => {
                    failure = Some(error);
                }
                Err(_) => {}
            }
        }
        Err(failure.unwrap_or_else(|| self.damaged(id)))
    }

    fn open_pack(&self, pack: PackId) -> Result<Arc<OpenPack>, BackupError> {
        if let Some(open) = self.packs.lock().get(&pack) {
            return Ok(open.clone());
        }
        let index = self.repository.read_index(pack)?;
        let (header_len, key) = age::open_header(&self.identity, &index.header)
            .map_err(|error| self.repository.undecryptable(&pack.file(), &self.identity, error))?;
        let open =
            Arc::new(OpenPack { header_len: header_len as u64, plain_len: index.plain_len, key });
        let mut packs = self.packs.lock();
        if packs.len() >= OPEN_PACKS_MAX {
            packs.clear();
        }
        packs.insert(pack, open.clone());
        Ok(open)
    }

    /// Reads and decrypts the chunks that hold a part of a pack.
    fn read_pack(&self, pack: PackId, plain: Range<u64>) -> Result<DecryptedChunks, BackupError> {
        let open = self.open_pack(pack)?;
        let (first, sealed, to_end) = age::sealed_range(plain, open.plain_len);
        self.rate.admit_blocking(sealed.end - sealed.start);
        let place = open.header_len + sealed.start..open.header_len + sealed.end;
        let sealed = self.repository.storage.read_range(&pack.file(), place)?;
        let chunks = open.key.open_range(first, sealed, to_end);
        chunks.map_err(|error| self.repository.damaged(&pack.file(), error.to_string()))
    }

    pub(crate) fn damaged(&self, id: ObjectId) -> BackupError {
        let name = format!("object {}", hex::encode(id.0));
        self.repository.damaged(&name, "no pack contains an intact copy")
    }
}

/// Groups sorted object locations into read requests of at most `bytes_max`, or one larger object.
fn requests(mut places: &[Place], bytes_max: u64) -> Vec<&[Place]> {
    let mut requests = Vec::new();
    while let Some(first) = places.first() {
        let mut end = first.end;
        let mut count = 0;
        for place in places {
            let near = place.pack == first.pack && place.begin <= end + GAP_BYTES_MAX;
            if count > 0 && !(near && place.end - first.begin <= bytes_max) {
                break;
            }
            end = end.max(place.end);
            count += 1;
        }
        let (request, rest) = places.split_at(count);
        requests.push(request);
        places = rest;
    }
    requests
}
