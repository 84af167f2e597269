//! A relay in front of the old server's IMAP port that records commands, edits responses, and
//! interrupts at a chosen step. Writes of the checkpoint count as steps too.

use std::{ops::Range, sync::Arc};

use mailrook_store_api::{
    SharedTables, StoreFuture,
    shard::{SharedTableId, SharedTableOp, SharedTableReply, TablePage},
};
use mailrook_store_memory::MemoryCluster;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::{RwLock, watch},
    task::JoinSet,
};

type Edit = Box<dyn Fn(&str) -> Option<String> + Send>;

#[derive(Default)]
pub struct Control {
    steps_left: Mutex<Option<u32>>,
    interrupted: watch::Sender<bool>,
    /// Everything that was sent to the server.
    pub sent: Mutex<String>,
    /// Number of reads from the client: at least one for each round trip.
    pub round_trips: Mutex<u32>,
    /// Returns the replacement for a response line.
    pub edit: Mutex<Option<Edit>>,
    /// Read-locked by every connection to the server.
    open: RwLock<()>,
}

impl Control {
    pub fn interrupt_after(&self, steps: Option<u32>) {
        *self.steps_left.lock() = steps;
        self.interrupted.send_replace(false);
    }

    pub async fn interruption(&self) {
        let _ = self.interrupted.subscribe().wait_for(|is_set| *is_set).await;
    }

    /// Waits until the server has executed what it received on closed connections.
    pub async fn settle(&self) {
        drop(self.open.write().await);
    }

    /// Returns true at the step that is to be interrupted.
    fn step(&self) -> bool {
        let mut left = self.steps_left.lock();
        let is_due = *left == Some(0);
        *left = left.and_then(|left| left.checked_sub(1));
        if is_due {
            self.interrupted.send_replace(true);
        }
        is_due
    }
}

/// Starts a relay to `port`, and returns its own port.
pub async fn start(port: u16, control: Arc<Control>, tasks: &mut JoinSet<()>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            connections.spawn(relay(client, port, Arc::clone(&control)));
        }
    });
    own
}

async fn relay(mut client: TcpStream, port: u16, control: Arc<Control>) {
    let _open = control.open.read().await;
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    client.set_nodelay(true).unwrap();
    server.set_nodelay(true).unwrap();
    let ((mut from_client, mut to_client), (from_server, mut to_server)) =
        (client.split(), server.split());
    let mut from_server = BufReader::new(from_server);
    let requests = async {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
            control.sent.lock().push_str(&String::from_utf8_lossy(&buffer[..count]));
            *control.round_trips.lock() += 1;
            // The command is lost, or its reply.
            if control.step()
                || to_server.write_all(&buffer[..count]).await.is_err()
                || control.step()
            {
                break;
            }
        }
    };
    let responses = async {
        let mut line = Vec::new();
        while let Ok(1..) = from_server.read_until(b'\n', &mut line).await {
            let edited =
                control.edit.lock().as_ref().and_then(|edit| edit(&String::from_utf8_lossy(&line)));
            let bytes = edited.as_ref().map_or(&line[..], String::as_bytes);
            if to_client.write_all(bytes).await.is_err() {
                break;
            }
            line.clear();
        }
    };
    tokio::select! {
        () = requests => {}
        () = responses => {}
    }
    let _ = to_server.shutdown().await;
    let _ = tokio::io::copy(&mut from_server, &mut tokio::io::sink()).await;
}

/// Tables with a step before and after each write.
pub struct SteppedTables(pub MemoryCluster, pub Arc<Control>);

impl SteppedTables {
    async fn step(&self) {
        if self.1.step() {
            tokio::task::yield_now().await;
        }
    }
}

impl SharedTables for SteppedTables {
    fn update(
        &self,
        changes: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        Box::pin(async move {
            self.step().await;
            let replies = self.0.update(changes).await;
            self.step().await;
            replies
        })
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        self.0.scan(table, prefix, limit)
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.0.scan_descending(table, keys, limit)
    }
}
