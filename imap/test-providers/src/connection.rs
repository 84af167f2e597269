//! The server's side of a connection.

use std::io;

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream},
    net::TcpStream,
};

/// Buffered connection without timeouts. Output is sent no later than the next read.
pub(crate) struct Connection(BufStream<TcpStream>);

impl Connection {
    pub(crate) fn new(stream: TcpStream) -> Connection {
        Connection(BufStream::new(stream))
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
    }

    pub(crate) async fn write_line(&mut self, line: &str) -> io::Result<()> {
        self.write(format!("{line}\r\n").as_bytes()).await
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.0.flush().await
    }

    /// Reads a line, and returns it without its line end. A longer line is an error.
    pub(crate) async fn read_line(&mut self, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.flush().await?;
        let mut line = Vec::new();
        let mut limited = (&mut self.0).take(bytes_max);
        limited.read_until(b'\n', &mut line).await?;
        if line.pop() != Some(b'\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        line.pop_if(|byte| *byte == b'\r');
        Ok(line)
    }

    pub(crate) async fn read_exact(&mut self, length: usize) -> io::Result<Vec<u8>> {
        self.flush().await?;
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).await?;
        Ok(bytes)
    }
}
