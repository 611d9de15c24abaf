"""Plays the steps of a history on a broker, and works around the places where Mosquitto 2.0.11 differs."""

from contextlib import suppress
from dataclasses import replace

from connection import Connection, require
from steps import Connect, Filter, Leave, Message, Pause, Publish, Resume, Step, Subscribe, Unsubscribe
from wire import V5

# Reason code of DISCONNECT for a connection that another one replaces.
TAKEN_OVER = 0x8E
# Retained message that shows when a broker has sent those for earlier filters.
MARKER = Message("$marker/1", b"end of the retained messages", 1, retain=True)


class Player:
    """The clients of one history on one broker."""

    def __init__(self, port: int, prefix: str) -> None:
        self.port, self.prefix = port, prefix
        self.connections: dict[int, Connection] = {}
        self.clients: set[int] = set()
        # Will of the connection that the present one of each client has taken over.
        self.replaced_wills: dict[int, Message | None] = {}

    def play(self, step: Step) -> list[int]:
        """Does a step, and returns the codes of the broker's answer."""
        if isinstance(step, Connect):
            old = self.connections.get(step.client)
            self.replaced_wills[step.client] = old.settings.will if old else None
            return self.connect(step)
        connection = self.connections[step.client]
        match step:
            case Leave():
                self.connections.pop(step.client).leave(step)
            case Subscribe():
                return self.subscribe(connection, step)
            case Unsubscribe():
                return connection.unsubscribe(step.patterns)
            case Publish():
                connection.publish(step)
            case Pause():
                connection.is_paused = True
            case Resume():
                connection.is_paused = False
                connection.accept_held()
        return []

    def connect(self, step: Connect) -> list[int]:
        old = self.connections.get(step.client)
        self.clients.add(step.client)
        self.connections[step.client] = Connection(self.port, self.prefix, step)
        codes = self.connections[step.client].connect()
        if old:
            self.check_takeover(old)
        return codes

    def check_takeover(self, old: Connection) -> None:
        code = old.await_end()
        require(code == (TAKEN_OVER if old.is_v5 else None), f"a takeover has the code {code} [MQTT-3.1.4-3]")

    def subscribe(self, connection: Connection, step: Subscribe) -> list[int]:
        codes = connection.subscribe(step.filters, step.identifier)
        connection.subscribe((Filter("$marker/+", 0),))
        connection.read_until(lambda: any(it.payload == MARKER.payload for it in connection.messages))
        connection.messages = [it for it in connection.messages if it.payload != MARKER.payload]
        connection.unsubscribe(("$marker/+",))
        return codes

    def take(self, client: int, count: int = 0) -> list[Message]:
        """Waits for `count` deliveries, and returns all new ones. They keep their order within a topic and a QoS."""
        connection, will = self.connections[client], self.replaced_wills[client]

        def counted() -> list[Message]:
            return [it for it in connection.messages if it.qos or not will or it.payload != will.payload]

        with suppress(TimeoutError):
            connection.read_until(lambda: len(counted()) >= count)
        connection.settle()
        taken, connection.messages = counted(), []
        return sorted(taken, key=lambda it: (it.topic, it.qos))

    def close(self) -> None:
        """Closes all connections, and discards their sessions."""
        for connection in self.connections.values():
            connection.socket.close()
        for client in self.clients:
            connection = Connection(self.port, self.prefix, Connect(client, V5, is_clean=True))
            with connection.socket:
                connection.connect()


class MosquittoPlayer(Player):
    """Player that reaches the result of the standard by other packets, where Mosquitto has a fault."""

    def __init__(self, port: int, prefix: str) -> None:
        super().__init__(port, prefix)
        # Maximum Packet Size of each client in bytes, or 0.
        self.size_limits: dict[int, int] = {}

    def connect(self, step: Connect) -> list[int]:
        old = self.connections.get(step.client)
        if old and old.settings.will:
            # Mosquitto discards the will if the session goes on, against [MQTT-3.1.2-8]. gnatsd discards that of
            # version 3.1.1, as nats-server does.
            self.play(Leave(step.client, None if old.is_v5 else 0))
        # Mosquitto exceeds the Receive Maximum with QoS 2, against [MQTT-3.3.4-9]. It also stalls after it has
        # discarded a large packet, against [MQTT-3.1.2-25]. It therefore gets no limits, and `take` discards.
        self.size_limits[step.client] = step.packet_size_max
        return super().connect(replace(step, receive_max=0, packet_size_max=0))

    def check_takeover(self, old: Connection) -> None:
        # Mosquitto sends no DISCONNECT, against [MQTT-3.1.4-3].
        old.await_end()

    def subscribe(self, connection: Connection, step: Subscribe) -> list[int]:
        # Mosquitto keeps No Local and Retain As Published of a filter that is replaced, against [MQTT-3.8.4-3].
        codes = connection.unsubscribe(tuple(it.pattern for it in step.filters))
        replaced = [it for it, code in zip(step.filters, codes, strict=False) if code == 0 and it.retain_handling]
        filters = tuple(replace(it, retain_handling=2) if it in replaced else it for it in step.filters)
        return connection.subscribe(filters, step.identifier)

    def take(self, client: int, count: int = 0) -> list[Message]:
        limit = self.size_limits[client]
        return [it for it in super().take(client, count) if not limit or len(it.payload) < limit]
