//! A connection for threads that may block, such as those that dial a hub or fetch a JWT.

use std::io::IoSlice;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use gnatsd_access::tls::{Session, Step, TlsOptions, connect_to_hub};
use gnatsd_access::websocket::Sizes;
use gnatsd_core::engine::{Received, Sent};
use gnatsd_core::route::Address;
use gnatsd_host::text::error_text;
use rustix::event::{self, PollFd, PollFlags, Timespec};
use rustix::io::Errno;

use super::layers::{Layers, Workspace};
use crate::listen;

/// Maximum size of the first INFO, and of the head of an HTTP response, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of addresses of one name that an attempt tries.
const ADDRESSES_MAX: usize = 8;

/// Socket whose calls wait, up to a deadline. All errors are printable messages.
pub(super) struct BlockingSocket {
    pub(super) stream: TcpStream,
    pub(super) peer: SocketAddr,
    pub(super) layers: Layers,
    workspace: Workspace,
    /// End of the present step.
    deadline: Instant,
}

impl BlockingSocket {
    /// Connects to the first address of `name` that answers within `timeout`. The next step has the
    /// same time.
    pub(super) fn connect(name: &Address, timeout: Duration) -> Result<Self, String> {
        let mut last_error = String::new();
        for peer in listen::resolve(&name.host, name.port)?
            .into_iter()
            .take(ADDRESSES_MAX)
        {
            match listen::connect_within(peer, timeout) {
                Ok(stream) => {
                    return Ok(BlockingSocket {
                        stream,
                        peer,
                        layers: Layers::default(),
                        workspace: Workspace::new(Sizes::new(-1)),
                        deadline: Instant::now() + timeout,
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Begins a step that may take this time.
    pub(super) fn allow(&mut self, time: Duration) {
        self.deadline = Instant::now() + time;
    }

    /// Makes a handshake, and begins a step with it.
    pub(super) fn start_tls(
        &mut self,
        options: &TlsOptions,
        host: &str,
        timeout: Duration,
    ) -> Result<(), String> {
        let mut session = Box::new(connect_to_hub(options, host)?);
        self.allow(timeout);
        loop {
            let result = match session.handshake(&mut self.stream, &mut self.workspace.tls) {
                Step::Done => break,
                Step::Blocked { wants_write: true } => self.wait(PollFlags::OUT),
                Step::Blocked { wants_write: false } => self.wait(PollFlags::IN),
                Step::Failed(text) => Err(text),
            };
            result.map_err(|why| format!("TLS handshake error: {why}"))?;
        }
        self.layers = Layers::new(Some(session));
        Ok(())
    }

    /// Sends a few bytes, for which a new socket has room.
    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        let slices = [IoSlice::new(bytes)];
        match self.layers.send(&self.stream, &slices, &mut self.workspace) {
            Sent::Bytes(len) if len == bytes.len() => Ok(()),
            _ => Err("cannot send the request".to_owned()),
        }
    }

    /// Sends an HTTP request, and returns the head of the response.
    pub(super) fn request(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        self.send(bytes)?;
        self.read_until(b"\r\n\r\n")
    }

    /// Reads single bytes, so that all that follows `end` stays in the socket or in its layers.
    pub(super) fn read_until(&mut self, end: &[u8]) -> Result<Vec<u8>, String> {
        let mut answer = Vec::new();
        while !answer.ends_with(end) {
            if answer.len() >= ANSWER_BYTES_MAX {
                return Err("it is too long".to_owned());
            }
            let mut byte = [0];
            match self.read(&mut byte)? {
                0 => return Err("EOF".to_owned()),
                _ => answer.extend(byte),
            }
        }
        Ok(answer)
    }

    /// Waits for input, and returns the number of bytes. That is 0 at the end.
    pub(super) fn read(&mut self, into: &mut [u8]) -> Result<usize, String> {
        loop {
            match self
                .layers
                .receive(&self.stream, into, &mut self.workspace)
                .received
            {
                Received::Bytes(len) => return Ok(len),
                Received::Blocked if self.layers.has_input() => drop(self.time_left()?),
                Received::Blocked => self.wait(PollFlags::IN)?,
                Received::Eof => return Ok(0),
                Received::Failed | Received::Invalid => {
                    let refusal = self.layers.tls().and_then(Session::refusal);
                    return Err(refusal.unwrap_or("read error").to_owned());
                }
            }
        }
    }

    fn time_left(&self) -> Result<Duration, &'static str> {
        self.deadline
            .checked_duration_since(Instant::now())
            .ok_or("i/o timeout")
    }

    /// Waits until the socket may be ready. Fails if the deadline has passed before the call.
    fn wait(&self, flags: PollFlags) -> Result<(), String> {
        let timeout = Timespec::try_from(self.time_left()?).unwrap_or_default();
        match event::poll(&mut [PollFd::new(&self.stream, flags)], Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error_text(&error.into())),
        }
    }
}
