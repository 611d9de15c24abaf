//! Checks whether a server has read all data from its sockets.
//!
//! The kernel reports the unread data through `sock_diag`, which returns only the sockets of one
//! port. If `sock_diag` is not available, the check uses `/proc/net/tcp`. It lists the sockets of
//! all processes and is slower.

use std::fs;
use std::io;

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

/// Netlink message type for `sock_diag` requests and responses. Source: Linux
/// `include/uapi/linux/sock_diag.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// Netlink message type for errors. Source: Linux `include/uapi/linux/netlink.h`.
const NLMSG_ERROR: u16 = 2;
/// Netlink message type that ends a multipart response. Source: Linux
/// `include/uapi/linux/netlink.h`.
const NLMSG_DONE: u16 = 3;

/// Netlink flags that request all matching sockets: `NLM_F_REQUEST` and `NLM_F_DUMP`.
const REQUEST_FLAGS: u16 = 0x301;

/// Length of `struct nlmsghdr`, in bytes.
const HEADER_BYTES: usize = 16;
/// Length of a request, in bytes: `struct nlmsghdr` and `struct inet_diag_req_v2`.
const REQUEST_BYTES: usize = HEADER_BYTES + 56;

/// Bit mask of all socket states except TIME_WAIT.
const SOCKET_STATES: u32 = 0xfff & !(1 << 6);

/// Offset of `idiag_rqueue` in a response, in bytes. Source: Linux
/// `include/uapi/linux/inet_diag.h`.
const RECV_QUEUE_OFFSET: usize = HEADER_BYTES + 56;

/// Returns whether the server on this port has accepted all IPv4 connections and read all their
/// data.
pub(super) fn is_all_read(port: u16) -> bool {
    is_all_read_by_sock_diag(port).unwrap_or_else(|_| is_all_read_by_proc(port))
}

fn is_all_read_by_sock_diag(port: u16) -> io::Result<bool> {
    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let mut request = Vec::with_capacity(REQUEST_BYTES);
    request.extend((REQUEST_BYTES as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(REQUEST_FLAGS.to_ne_bytes());
    // The sequence number and the port id are not needed. The next bytes select IPv4 and TCP.
    request.extend([0; 8]);
    request.extend([2, 6, 0, 0]);
    request.extend(SOCKET_STATES.to_ne_bytes());
    request.extend(port.to_be_bytes());
    request.resize(REQUEST_BYTES, 0);
    send(&kernel, &request, SendFlags::empty())?;
    let mut buffer = vec![0; 64 * 1024];
    let mut is_all_read = true;
    loop {
        let (count, _) = recv(&kernel, buffer.as_mut_slice(), RecvFlags::empty())?;
        let mut rest = &buffer[..count];
        while let Some((length, kind)) = parse_header(rest) {
            match kind {
                NLMSG_DONE => return Ok(is_all_read),
                NLMSG_ERROR => return Err(io::ErrorKind::Unsupported.into()),
                _ => is_all_read &= read_u32(rest, RECV_QUEUE_OFFSET) == Some(0),
            }
            // Netlink messages are aligned to four bytes.
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Returns the length and the type of the first netlink message in `bytes`.
fn parse_header(bytes: &[u8]) -> Option<(usize, u16)> {
    let length = usize::try_from(read_u32(bytes, 0)?).ok()?;
    let kind = u16::from_ne_bytes(bytes.get(4..6)?.try_into().ok()?);
    (length >= HEADER_BYTES).then_some((length, kind))
}

fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    let four = bytes.get(at..at + 4)?.try_into().ok()?;
    Some(u32::from_ne_bytes(four))
}

fn is_all_read_by_proc(port: u16) -> bool {
    let local = format!("0100007F:{port:04X}");
    let table = fs::read_to_string("/proc/net/tcp").expect("the table of TCP sockets");
    table.lines().all(|row| {
        let mut columns = row.split_whitespace().skip(1);
        let is_ours = columns.next() == Some(&local);
        // The next columns are the remote address, the state, and the lengths of both queues.
        let has_read = columns
            .nth(2)
            .is_none_or(|queues| queues.ends_with(":00000000"));
        !is_ours || has_read
    })
}

#[test]
fn both_methods_detect_unread_data() {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use gnatsd_support::{TIMEOUT, wait_until};

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    if let Err(e) = is_all_read_by_sock_diag(port) {
        println!("no socket diagnosis: {e}");
    }
    let ways: [fn(u16) -> bool; 2] = [is_all_read, is_all_read_by_proc];
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    for way in ways {
        // The table in `/proc` can lack a socket while others are opened and closed.
        let wait_for = |is_all_read| wait_until(TIMEOUT, "the state", || way(port) == is_all_read);
        wait_for(true);
        client.write_all(b"abc").unwrap();
        wait_for(false);
        server.read_exact(&mut [0; 2]).unwrap();
        wait_for(false);
        server.read_exact(&mut [0; 1]).unwrap();
        wait_for(true);
    }
}
