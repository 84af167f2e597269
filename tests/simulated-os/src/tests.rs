//! Ordinary programs under the simulated system.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{ErrorKind, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::mpsc,
    thread::{self, sleep},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const DAY: Duration = Duration::from_secs(86_400);

fn simulate<T: Send + 'static>(seed: u64, main: impl FnOnce() -> T + Send + 'static) -> T {
    run(seed, CLIENT, main).unwrap()
}

/// Starts an echo server on tokio's threads, and returns once it listens.
fn start_echo_server(machine: Machine) -> Process {
    let server = Process::spawn(machine, "echo", || {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(2).enable_all().build().unwrap().block_on(async {
            let listener = tokio::net::TcpListener::bind((SERVER, 7)).await.unwrap();
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                tokio::spawn(async move {
                    while let Ok(byte) = stream.read_u8().await {
                        stream.write_u8(byte).await.unwrap();
                    }
                });
            }
        })
    });
    sleep(Duration::from_secs(1));
    server
}

fn connect() -> TcpStream {
    let stream = TcpStream::connect((SERVER, 7)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream
}

fn echo(stream: &mut TcpStream) -> Result<(), ErrorKind> {
    stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])).map_err(|error| error.kind())
}

#[test]
fn seed_determines_keys_and_the_order_of_threads_and_of_hash_maps() {
    let trace = |seed| {
        simulate(seed, || {
            let (sender, receiver) = mpsc::channel();
            thread::scope(|scope| {
                for number in HashSet::<u8>::from_iter(0..20) {
                    let sender = sender.clone();
                    scope.spawn(move || sender.send(number).unwrap());
                }
            });
            let mut key = [0; 32];
            aws_lc_rs::rand::fill(&mut key).unwrap();
            (Vec::from_iter(receiver.try_iter()), schedule_digest(), key)
        })
    };
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1).0, trace(2).0);
}

#[test]
fn sleeping_takes_only_simulated_time_and_each_machine_has_its_clock() {
    simulate(1, || {
        let began = Instant::now();
        sleep(365 * DAY);
        assert_eq!(began.elapsed().as_secs(), (365 * DAY).as_secs());
        let days = || {
            (SystemTime::now().duration_since(UNIX_EPOCH + EPOCH).unwrap().as_secs() / 86_400 - 300)
                as u8
        };
        let other = Machine::new(SERVER);
        other.set_clock_error(-2 * 86_400_000);
        assert_eq!(Process::spawn(other, "date", days).wait(DAY), Some(Exit::Status(63)));
        assert_eq!(days(), 65);
    });
}

#[test]
fn spinning_thread_stops_neither_the_time_nor_the_others() {
    simulate(1, || {
        let (began, other) = (Instant::now(), thread::spawn(|| sleep(Duration::from_secs(1))));
        while began.elapsed() < Duration::from_secs(2) {}
        assert!(other.is_finished());
    });
}

#[test]
fn partition_and_pause_delay_data_without_losing_it() {
    simulate(1, || {
        let machine = Machine::new(SERVER);
        start_echo_server(machine);
        let mut stream = connect();
        assert_eq!(echo(&mut stream), Ok(()));
        let faults: [&dyn Fn(bool); 2] =
            [&|is_on| machine.set_cut(Machine::current(), is_on), &|is_on| {
                machine.set_paused(is_on)
            }];
        for set_fault in faults {
            set_fault(true);
            assert_eq!(echo(&mut stream), Err(ErrorKind::WouldBlock));
            set_fault(false);
            stream.read_exact(&mut [0]).unwrap();
        }
    });
}

#[test]
fn kill_closes_connections_and_a_power_failure_leaves_them_hanging() {
    simulate(1, || {
        let machine = Machine::new(SERVER);
        let (server, mut stream) = (start_echo_server(machine), connect());
        assert_eq!(echo(&mut stream), Ok(()));
        server.kill();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        let refused = TcpStream::connect((SERVER, 7)).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);

        let (server, mut stream) = (start_echo_server(machine), connect());
        machine.power_off();
        assert_eq!(server.exit(), Some(Exit::Killed));
        assert_eq!(echo(&mut stream), Err(ErrorKind::WouldBlock));
        start_echo_server(machine);
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn abort_ends_only_its_own_process_and_frees_its_port_and_lock() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lock");
    simulate(1, move || {
        let acquire = move || {
            let file = File::create(&path).unwrap();
            file.try_lock().unwrap();
            (file, TcpListener::bind((CLIENT, 7)).unwrap())
        };
        let other = acquire.clone();
        let process = Process::spawn(Machine::current(), "abort", move || {
            let _held = other();
            std::process::abort()
        });
        assert_eq!(process.wait(DAY), Some(Exit::Aborted));
        acquire();
    });
}

#[test]
fn power_failure_loses_only_a_suffix_of_the_unsynced_writes() {
    let survivors = HashSet::<String>::from_iter((0..20).map(|seed| {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_owned();
        simulate(seed, move || {
            let (disk, path) = (Disk::new(&root), root.join("log"));
            let mut file = File::create(&path).unwrap();
            file.write_all(b"a").unwrap();
            file.sync_data().unwrap();
            file.write_all(b"b").unwrap();
            file.write_all(b"c").unwrap();
            disk.set(|disk| disk.free_bytes = 0);
            assert_eq!(file.write_all(b"d").unwrap_err().kind(), ErrorKind::StorageFull);
            disk.lose_unsynced_writes();
            fs::read_to_string(path).unwrap()
        })
    }));
    assert_eq!(survivors, ["a", "ab", "abc"].map(String::from).into());
}
