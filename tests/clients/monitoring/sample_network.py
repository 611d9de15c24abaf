"""A piece of network between two servers that a test can cut."""

import contextlib
import socket
import threading


class Link(contextlib.AbstractContextManager["Link"]):
    """TCP proxy on a free port of the loopback interface. It passes connections on to the port `target`.

    While it is cut, it drops all data and closes nothing, as a broken network does.
    """

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.target = 0
        self.is_cut = False
        threading.Thread(target=self.accept, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        """Serves each new connection on a thread, until the listener is closed."""
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        """Copies the data of one connection in both directions."""
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.target)) as server:
            back = threading.Thread(target=self.copy, args=[server, client], daemon=True)
            back.start()
            self.copy(client, server)
            back.join()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        """Copies one direction. After a loss of data, nothing more gets through, and not the end either."""
        has_lost = False
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                has_lost |= self.is_cut
                if not has_lost:
                    sink.sendall(data)
        if not has_lost and not self.is_cut:
            with contextlib.suppress(OSError):
                sink.shutdown(socket.SHUT_WR)
