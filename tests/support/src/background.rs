//! Background load with any number of connections: one thread publishes and one thread reads.
//!
//! The messages are not checked, and the server may close any of these connections.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, EventFlags};
use socket2::SockRef;

use super::client::RawClient;
use super::load::StopOnDrop;

/// Approximate number of bytes per read or write.
const TRANSFER_BYTES: usize = 256 * 1024;

/// Send buffer of each publisher in bytes. With the default size, thousands of publishers would use
/// up the kernel's memory for TCP.
const SEND_BUFFER_BYTES: usize = 64 * 1024;

/// Interval for checking whether the load must end.
const STOP_CHECK_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 5_000_000,
};

/// Runs `body` while another thread discards all data for `readers`. Then resets their connections.
pub fn while_reading<T>(readers: Vec<RawClient>, body: impl FnOnce() -> T) -> T {
    let mut buffer = vec![0; TRANSFER_BYTES];
    let read = |_, reader: &RawClient| reader.stream().read(&mut buffer);
    while_transferring(readers, EventFlags::IN, read, body)
}

/// Runs `body` while all `publishers` repeat `input` at full speed. Then resets their connections.
pub fn while_flooding<T>(publishers: Vec<RawClient>, input: &[u8], body: impl FnOnce() -> T) -> T {
    for publisher in &publishers {
        let resized = SockRef::from(publisher.stream()).set_send_buffer_size(SEND_BUFFER_BYTES);
        resized.expect("set SO_SNDBUF");
    }
    let batch = input.repeat(TRANSFER_BYTES.div_ceil(input.len()));
    let mut offsets = vec![0; publishers.len()];
    let write = |index: usize, publisher: &RawClient| {
        let written = publisher.stream().write(&batch[offsets[index]..])?;
        offsets[index] = (offsets[index] + written) % input.len();
        Ok(written)
    };
    while_transferring(publishers, EventFlags::OUT, write, body)
}

/// Runs `body` while another thread calls `transfer` with each ready client and its index.
fn while_transferring<T>(
    clients: Vec<RawClient>,
    readiness: EventFlags,
    mut transfer: impl FnMut(usize, &RawClient) -> io::Result<usize> + Send,
    body: impl FnOnce() -> T,
) -> T {
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("an epoll");
    for (index, client) in clients.iter().enumerate() {
        let stream = client.stream();
        stream.set_nonblocking(true).expect("set non-blocking");
        let data = epoll::EventData::new_u64(index as u64);
        epoll::add(&poll, stream, data, readiness).expect("add to epoll");
    }
    let stop = AtomicBool::new(false);
    let run = || {
        let mut events = Vec::with_capacity(256);
        while !stop.load(Ordering::Relaxed) {
            epoll::wait(
                &poll,
                spare_capacity(&mut events),
                Some(&STOP_CHECK_INTERVAL),
            )
            .expect("wait for sockets");
            for epoll::Event { data, .. } in events.drain(..) {
                let index = data.u64() as usize;
                match transfer(index, &clients[index]) {
                    Ok(1..) => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    _ => epoll::delete(&poll, clients[index].stream()).expect("remove from epoll"),
                }
            }
        }
        clients.into_iter().for_each(RawClient::reset);
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(run);
        body()
    })
}
