//! Clients of one pool, on a paused clock. Sizes are a tenth of those on a node of 512 MiB.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    MemoryPool,
    MemoryUse::{self, Extraction, Imap, Jmap, Queue, ReadAhead, Search, Smtp},
    OutOfMemory, Reservation,
    ResourceOwner::Account,
    UploadBuffer,
};

const TOTAL: u64 = 18_000_000;
const SIZE_MAX: u64 = 5_000_000;
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
static PIECE: [u8; 50_000] = [0; 50_000];

/// Behaviour of an uploading client.
#[derive(Clone, Copy)]
struct Client {
    memory_use: MemoryUse,
    owner: u64,
    len: u64,
    announced: Option<u64>,
    /// Offset from which the client pauses this long after each piece.
    slow_from: (u64, Duration),
}

impl Client {
    fn new(owner: u64, len: u64) -> Client {
        Client { memory_use: Smtp, owner, len, announced: Some(len), slow_from: (u64::MAX, HOUR) }
    }

    fn unannounced(mut self) -> Client {
        self.announced = None;
        self
    }

    fn slow(mut self, from: u64, pause: Duration) -> Client {
        self.slow_from = (from, pause);
        self
    }

    async fn upload(self, pool: &MemoryPool) -> Result<Reservation, OutOfMemory> {
        let mut buffer: UploadBuffer =
            UploadBuffer::new(pool, self.memory_use, Account(self.owner));
        while buffer.received() < self.len {
            let end = self.len.min(buffer.received() + PIECE.len() as u64);
            match self.announced.filter(|len| end <= *len) {
                Some(len) => buffer.announce(len, 2 * len),
                None => buffer.set_limit(SIZE_MAX, 2 * SIZE_MAX),
            }
            let is_slow = buffer.received() >= self.slow_from.0;
            sleep(if is_slow { self.slow_from.1 } else { SECOND / 1000 }).await;
            buffer.push(&PIECE[..(end - buffer.received()) as usize]).await?;
        }
        let (bytes, (), reservation) = buffer.finish(2 * self.len).await?;
        assert_eq!(bytes.len() as u64, self.len);
        Ok(reservation)
    }

    async fn upload_time(self, pool: &MemoryPool) -> Duration {
        let start = Instant::now();
        self.upload(pool).await.unwrap();
        start.elapsed()
    }
}

/// Starts uploads that each take two seconds to store. A task returns true if it succeeded.
fn start(pool: &MemoryPool, clients: impl IntoIterator<Item = Client>) -> JoinSet<bool> {
    let run = |client: Client| {
        let pool = pool.clone();
        async move {
            let reservation = client.upload(&pool).await;
            sleep(2 * SECOND).await;
            reservation.is_ok()
        }
    };
    clients.into_iter().map(run).collect()
}

fn refusals(pool: &MemoryPool) -> u64 {
    pool.usage().uses.iter().map(|of_use| of_use.refusals).sum()
}

#[tokio::test(start_paused = true)]
async fn concurrent_large_uploads_all_finish() {
    let large = Client::new(1, 2_500_000);
    for client in [large, large.unannounced()] {
        for cap in [u64::MAX, 6_400_000] {
            let pool = MemoryPool::new(TOTAL);
            pool.set_cap(Smtp, cap);
            assert_eq!(start(&pool, [client; 40]).join_all().await, [true; 40]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn usage_names_the_owner_of_an_evicted_upload() {
    let pool = MemoryPool::new(TOTAL);
    let _stalled = start(&pool, [Client::new(1, SIZE_MAX).slow(4_500_000, HOUR)]);
    sleep(SECOND).await;
    Client::new(2, SIZE_MAX).upload_time(&pool).await;
    let (owner, _) = pool.usage().uses[Smtp as usize].last_eviction.unwrap();
    assert_eq!(owner, Account(1));
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_do_not_hold_up_others() {
    let large = Client::new(1, 4_500_000);
    let of_many = |client: Client| (10..210).map(|owner| Client { owner, ..client }).collect();
    let loads: [Vec<Client>; 7] = [
        vec![large.slow(4_400_000, HOUR); 16],
        vec![large.slow(0, HOUR); 200],
        vec![large.unannounced().slow(50_000, HOUR); 200],
        vec![large.slow(2_000_000, SECOND); 200],
        vec![large; 200],
        vec![large.slow(3_000_000, 10 * SECOND)],
        of_many(large.unannounced().slow(50_000, HOUR)),
    ];
    for (case, load) in loads.into_iter().enumerate() {
        let pool = MemoryPool::new(TOTAL);
        let _load = start(&pool, load);
        sleep(SECOND).await;
        let small = Client::new(2, 5_000).unannounced();
        assert!(small.upload_time(&pool).await < SECOND / 10, "case {case}");
        let mut call: UploadBuffer = UploadBuffer::new(&pool, Jmap, Account(2));
        call.try_push(&PIECE[..5_000]).unwrap();
        let time = Client::new(2, SIZE_MAX).upload_time(&pool).await;
        assert!(time < 25 * SECOND, "case {case}: {time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_upload_is_evicted_only_under_contention() {
    let pool = MemoryPool::new(TOTAL);
    let stalling = Client::new(1, SIZE_MAX).slow(SIZE_MAX - 50_000, HOUR);
    for (other_len, survives) in [(2_000_000, true), (SIZE_MAX, false)] {
        let stalled = start(&pool, [stalling]);
        sleep(60 * SECOND).await;
        assert_eq!(pool.usage().top_owners, [(Account(1), SIZE_MAX)]);
        assert!(Client::new(2, other_len).upload_time(&pool).await < SECOND);
        assert_eq!(stalled.join_all().await, [survives]);
        assert_eq!(refusals(&pool), u64::from(!survives));
    }
}

#[tokio::test(start_paused = true)]
async fn steady_upload_is_not_evicted_in_vain() {
    let pool = MemoryPool::new(TOTAL);
    let largest = Client::new(1, SIZE_MAX).slow(4_000_000, SECOND);
    let steady = start(&pool, [largest, Client::new(1, 500_000).slow(0, SECOND)]);
    sleep(SECOND).await;
    assert!(Client::new(2, SIZE_MAX).upload_time(&pool).await > 10 * SECOND);
    assert_eq!(steady.join_all().await, [true; 2]);
}

#[tokio::test(start_paused = true)]
async fn understated_sizes_do_not_deadlock() {
    let pool = MemoryPool::new(TOTAL);
    let mut client = Client::new(1, SIZE_MAX);
    client.announced = Some(1_000_000);
    let mut uploads = start(&pool, [client; 10]);
    let first_success = async { while !uploads.join_next().await.unwrap().unwrap() {} };
    timeout(10 * SECOND, first_success).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn smaller_requests_pass_a_large_one_without_starving_it() {
    let pool = MemoryPool::new(TOTAL);
    let mut smaller = JoinSet::new();
    for owner in 1..=4 {
        let pool = pool.clone();
        smaller.spawn(async move {
            loop {
                let _held = pool.reserve(Queue, Account(owner), 2_000_000).await;
                sleep(SECOND).await;
            }
        });
        sleep(SECOND / 4).await;
    }
    let time = timeout(10 * SECOND, Client::new(9, SIZE_MAX).upload_time(&pool)).await;
    assert!(time.unwrap() > 2 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn waiter_is_refused_when_the_pool_makes_no_progress() {
    let pool = MemoryPool::new(TOTAL);
    let _oversized = pool.reserve(Queue, Account(1), 2 * TOTAL).await.unwrap();
    assert!(pool.try_reserve(Imap, Account(2), SIZE_MAX).is_none());
    assert!(pool.reserve(Imap, Account(2), SIZE_MAX).await.is_err());
    let imap = pool.usage().uses[Imap as usize];
    assert_eq!((imap.refusals, imap.since_refusal), (1, Some(Duration::ZERO)));
}

#[tokio::test(start_paused = true)]
async fn waiter_is_deferred_behind_less_than_a_mib_in_30_seconds() {
    for (pause, is_served) in [(SECOND, true), (2 * SECOND, false)] {
        let pool = MemoryPool::new(TOTAL);
        let steady = start(&pool, [Client::new(1, SIZE_MAX).slow(3_650_000, pause)]);
        sleep(SECOND).await;
        let waiter = start(&pool, [Client::new(2, SIZE_MAX)]);
        assert_eq!(waiter.join_all().await, [is_served]);
        assert_eq!(steady.join_all().await, [true]);
    }
}

#[tokio::test(start_paused = true)]
async fn staged_copy_blocks_only_other_large_copies() {
    let pool = MemoryPool::new(TOTAL);
    pool.set_staging(TOTAL / 4);
    let _staged = pool.stage(Jmap, Account(1), SIZE_MAX).await.unwrap();
    assert!(pool.reserve(Smtp, Account(1), TOTAL).await.is_ok());
    assert!(pool.stage(Jmap, Account(2), 5_000).await.is_ok());
    assert!(pool.stage(Jmap, Account(2), SIZE_MAX).await.is_err());
    assert_eq!(refusals(&pool), 1);
}

#[test]
fn oversized_response_blocks_only_its_owner() {
    let pool = MemoryPool::new(TOTAL);
    let call = |owner| UploadBuffer::<()>::new(&pool, Jmap, Account(owner)).try_push(b"{}");
    let response = pool.charge(Jmap, Account(1), 2 * TOTAL);
    assert_eq!((call(1), call(2)), (Err(OutOfMemory), Ok(())));
    drop(response);
    assert_eq!((call(1), refusals(&pool)), (Ok(()), 1));
}

/// Linear congruential generator, with Knuth's constants.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005))
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    fn time(&mut self, millis: u64) -> Duration {
        Duration::from_millis(self.below(millis))
    }
}

/// Runs a request as one of the pool's users would. `in_use` counts the bytes being processed,
/// independently of the pool.
async fn random_request(pool: MemoryPool, in_use: Arc<AtomicU64>, seed: u64, mut random: Random) {
    sleep(random.time(20_000)).await;
    let memory_use = MemoryUse::ALL[random.below(6) as usize];
    let len_max = [5_000, 500_000, SIZE_MAX][random.below(3) as usize];
    let mut client = Client::new(random.below(5), 1 + random.below(len_max));
    let (owner, len) = (Account(client.owner), client.len);
    client.memory_use = memory_use;
    client.announced = [None, Some(len), Some(len / 2)][random.below(3) as usize];
    if random.below(3) == 0 {
        client = client.slow(random.below(len), random.time(100_000));
    }
    let _read_ahead = pool.try_reserve_optional(ReadAhead, owner, random.below(100_000));
    let reserve = async {
        let mut body: UploadBuffer = UploadBuffer::new(&pool, Jmap, owner);
        match memory_use {
            Smtp | Imap => return Some((client.upload(&pool).await.ok()?, 2 * len)),
            ReadAhead => return Some((pool.try_reserve_optional(ReadAhead, owner, len)?, len)),
            Jmap => body.try_push(&PIECE).ok()?,
            Queue | Search | Extraction => {}
        }
        let _body = body.into_parts();
        // Only a deadlock could make this fail.
        let reserved = pool.reserve(memory_use, owner, len).await;
        Some((reserved.unwrap_or_else(|_| panic!("seed {seed}: refused")), len))
    };
    let cancel_after = [random.time(5_000), 24 * HOUR, 24 * HOUR][random.below(3) as usize];
    if let Ok(Some((_reservation, bytes))) = timeout(cancel_after, reserve).await {
        let _response = (memory_use == Jmap).then(|| pool.charge(Jmap, owner, len));
        let processed = in_use.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let used = pool.usage().used;
        assert!(processed <= used && used <= TOTAL, "seed {seed}: {processed}, {used}");
        sleep(random.time(3_000)).await;
        in_use.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn every_request_ends_and_the_total_is_never_exceeded() {
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    for seed in 0..if is_long { 500 } else { 10 } {
        let (pool, in_use, mut random) = (MemoryPool::new(TOTAL), Arc::default(), Random(seed));
        pool.set_cap(Imap, 14_000_000);
        let mut requests = JoinSet::new();
        for _ in 0..150 {
            let own = Random(random.below(u64::MAX));
            requests.spawn(random_request(pool.clone(), Arc::clone(&in_use), seed, own));
        }
        let ended = timeout(4 * HOUR, requests.join_all()).await;
        assert!(ended.is_ok(), "seed {seed}: {:?}", pool.usage());
        let usage = pool.usage();
        assert_eq!((usage.used, usage.waiting), (0, 0), "seed {seed}");
    }
}

#[tokio::test]
async fn only_a_large_upload_yields_its_worker() {
    let pool = MemoryPool::default();
    let mut upload: UploadBuffer = UploadBuffer::new(&pool, Smtp, Account(1));
    let other = tokio::spawn(async {});
    for has_yielded in [false, true] {
        upload.push(&vec![0; 50_000]).await.unwrap();
        assert_eq!(other.is_finished(), has_yielded);
    }
}
