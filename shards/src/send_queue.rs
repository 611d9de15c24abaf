//! Amount of data that a socket still has to deliver.

use std::net::TcpStream;
use std::os::fd::AsRawFd;

/// Returns the number of bytes written to the socket that the peer has not yet acknowledged. A FIN
/// counts as one byte.
///
/// The peer receives acknowledged data even if the connection is reset afterwards. Returns 0 if the
/// system does not report the number.
pub fn unacknowledged_bytes(stream: &TcpStream) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: `TIOCOUTQ` writes one `int` to the address, which is valid for the whole call. The
    // descriptor is open, because `stream` is borrowed.
    let result = unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    match usize::try_from(bytes) {
        Ok(bytes) if result == 0 => bytes,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{Shutdown, TcpListener};
    use std::thread;

    #[test]
    fn counts_what_the_peer_has_no_room_for() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        assert_eq!(unacknowledged_bytes(&sender), 0);
        sender.set_nonblocking(true).unwrap();
        while sender.write(&[0; 64 * 1024]).is_ok() {}
        sender.shutdown(Shutdown::Write).unwrap();
        assert!(unacknowledged_bytes(&sender) > 0);
        receiver.read_to_end(&mut Vec::new()).unwrap();
        while unacknowledged_bytes(&sender) > 0 {
            thread::yield_now();
        }
    }
}
