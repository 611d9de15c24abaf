//! Syslog server as sink of the log.
//!
//! A lost connection is established again on another thread, because name resolution and TCP can
//! take seconds. Meanwhile, the sink accepts nothing.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::super::style::Style;
use super::dial::{Socket, dial};
use super::{Written, wait_writable};
use crate::text::SyslogAddress;

/// Initial reconnect backoff. It doubles after each failed attempt.
const RETRY_MIN: Duration = Duration::from_millis(100);
/// Maximum reconnect backoff. If a connection stayed up for longer than this, the first reconnect
/// attempt is immediate.
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Connection to a syslog server.
#[derive(Debug)]
pub(in super::super) struct Syslog {
    address: SyslogAddress,
    link: Link,
    /// Delay before the next connection attempt.
    pause: Duration,
}

#[derive(Debug)]
enum Link {
    /// Connected, with the time the connection was established.
    Open(Socket, Instant),
    /// A background thread is connecting and will send the result on this channel.
    Dialling(Receiver<Option<Socket>>),
    /// Disconnected, with the time of the next connection attempt.
    Closed(Instant),
}

impl Syslog {
    /// Connects to a syslog server. May block for several seconds.
    ///
    /// # Errors
    ///
    /// Returns the same error message as gnatsd 1.2.0.
    pub(super) fn connect(address: &SyslogAddress) -> Result<Self, String> {
        let socket =
            dial(address).map_err(|text| format!("error connecting to syslog: {text:?}"))?;
        Ok(Syslog {
            address: address.clone(),
            link: Link::Open(socket, Instant::now()),
            pause: Duration::ZERO,
        })
    }

    pub(super) fn style(&self) -> Style {
        match self.address {
            SyslogAddress::Local => Style::local_syslog(),
            SyslogAddress::Unix(_) => Style::unix_syslog(),
            SyslogAddress::Udp(_) | SyslogAddress::Tcp(_) => Style::remote_syslog(),
        }
    }

    pub(super) fn write(&mut self, lines: &[u8]) -> Written {
        let Link::Open(socket, _) = &self.link else {
            return Written::Blocked;
        };
        match send_lines(socket, lines) {
            Ok(count) => Written::Bytes(count),
            Err(Errno::INTR) => Written::Bytes(0),
            Err(Errno::AGAIN) => Written::Blocked,
            // Another attempt would fail, too.
            Err(error @ Errno::MSGSIZE) => Written::Failed(io::Error::from(error)),
            Err(_) => {
                self.disconnect();
                Written::Disconnected
            }
        }
    }

    /// Closes the connection and schedules a reconnect.
    fn disconnect(&mut self) {
        if let Link::Open(_, since) = &self.link
            && since.elapsed() > RETRY_MAX
        {
            self.pause = Duration::ZERO;
        }
        self.link = Link::Closed(Instant::now() + self.pause);
        self.pause = (self.pause * 2).clamp(RETRY_MIN, RETRY_MAX);
    }

    /// Waits up to `limit` for the syslog connection to become writable or be re-established.
    pub(super) fn wait(&mut self, limit: Duration) {
        match &self.link {
            Link::Open(socket, _) => {
                wait_writable(&socket.descriptor, limit);
            }
            Link::Dialling(result) => match result.recv_timeout(limit) {
                Ok(Some(socket)) => self.link = Link::Open(socket, Instant::now()),
                Err(error) if error.is_timeout() => {}
                Ok(None) | Err(_) => self.disconnect(),
            },
            Link::Closed(until) => {
                let left = until.saturating_duration_since(Instant::now());
                thread::sleep(left.min(limit));
                if left <= limit {
                    self.start_dialling();
                }
            }
        }
    }

    /// Starts connecting to the syslog server on a background thread.
    fn start_dialling(&mut self) {
        let (result, receiver) = bounded(1);
        let address = self.address.clone();
        self.link = Link::Dialling(receiver);
        // If the thread cannot be started, `result` is dropped, which counts as a failed attempt.
        let _ = thread::Builder::new()
            .name("syslog".to_owned())
            .spawn(move || result.send(dial(&address).ok()));
    }
}

/// Sends log lines and returns the number of bytes sent. On a datagram socket, only the first line
/// is sent.
fn send_lines(socket: &Socket, lines: &[u8]) -> Result<usize, Errno> {
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    if socket.is_datagram {
        let end = lines.iter().position(|&byte| byte == b'\n');
        let line = &lines[..end.map_or(lines.len(), |end| end + 1)];
        return send(&socket.descriptor, line, flags);
    }
    // If the server has closed the connection, the first write succeeds all the same, and its lines
    // are lost. Reading shows the end of the connection before that.
    let mut ignored = [0; 64];
    if let Ok((0, _)) = recv(&socket.descriptor, &mut ignored, RecvFlags::DONTWAIT) {
        return Err(Errno::PIPE);
    }
    send(&socket.descriptor, lines, flags)
}
