//! The end of a connection that a device of the simulator of streams has.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;

use crate::shared::Shared;
use crate::sockets::{Socket, SocketId};

/// Socket of a device. It breaks when its server ends. The server does not notice that the value is
/// dropped, and sees other changes after [`Hosts::notice_devices`](super::Hosts::notice_devices).
pub struct DeviceSocket {
    server: Rc<RefCell<Shared>>,
    id: SocketId,
}

impl DeviceSocket {
    pub(super) fn new(server: Rc<RefCell<Shared>>, id: SocketId) -> Self {
        DeviceSocket { server, id }
    }

    fn socket(&self) -> RefMut<'_, Socket> {
        RefMut::map(self.server.borrow_mut(), |it| &mut it.sockets.all[self.id])
    }

    /// Returns the id that the connection has in the log of its server.
    pub fn cid(&self) -> usize {
        self.id + 1
    }

    /// Returns the shard that has the connection, or had it last.
    pub fn shard(&self) -> usize {
        self.socket().shard
    }

    /// Returns whether neither side has ended the connection.
    pub fn is_open(&self) -> bool {
        let socket = self.socket();
        !socket.is_done() && !socket.has_sent_eof()
    }

    /// Lets bytes arrive at the server.
    pub fn write(&self, bytes: &[u8]) {
        if self.is_open() {
            self.socket().arrived.extend(bytes);
        }
    }

    /// Appends what the server has sent to `into`.
    pub fn read(&self, into: &mut Vec<u8>) {
        self.socket().read(usize::MAX, into);
    }

    /// Closes the connection. The server still gets the written bytes.
    pub fn close(self) {
        let mut socket = self.socket();
        socket.is_closed = true;
        socket.arrive(0);
    }

    /// Resets the connection. The server loses the bytes that it has not read.
    pub fn reset(self) {
        self.socket().kill();
    }
}
