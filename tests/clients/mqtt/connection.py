"""Small MQTT client for the histories. It only reads while a method waits."""

import socket
from collections.abc import Callable
from dataclasses import replace

from steps import LONG, Connect, Filter, Leave, Message, Publish
from wire import V5, Kind, Properties, Property, Reader, Value, encode_properties, packet, prefixed

HOST = "127.0.0.1"
# Time limit in seconds for anything that must happen.
TIMEOUT = 10


class ViolationError(Exception):
    """A broker has broken a rule of the standard, or the brokers differ."""


def require(condition: object, text: str) -> None:
    if not condition:
        raise ViolationError(text)


def unless_zero(*properties: tuple[Property, int]) -> Properties:
    return tuple(it for it in properties if it[1])


class Connection:
    """Connection of one client. `prefix` stands before its client id and all its topics."""

    def __init__(self, port: int, prefix: str, settings: Connect) -> None:
        self.socket = socket.create_connection((HOST, port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.prefix, self.settings = prefix, settings
        self.is_v5, self.is_open, self.is_paused = settings.version == V5, True, False
        self.input = b""
        self.last_id = 0
        # Deliveries that the client has accepted.
        self.messages: list[Message] = []
        # Deliveries that wait for the end of a pause, with their packet identifiers.
        self.held: list[tuple[int, Message]] = []
        # Packet identifiers of the deliveries that count for the Receive Maximum.
        self.open_ids: set[int] = set()
        self.answers: list[tuple[Kind, Reader]] = []
        self.sent_aliases: dict[int, str] = {}
        self.received_aliases: dict[int, str] = {}

    def topic(self, name: str) -> bytes:
        """Encodes a topic or a filter. A name that begins with `$` lies outside of all other filters."""
        return prefixed(f"{self.prefix}{'' if name.startswith('$') else '/'}{name}".encode())

    def properties(self, properties: Properties) -> bytes:
        return encode_properties(properties) if self.is_v5 else b""

    def send(self, kind: Kind, body: bytes = b"", flags: int = 0) -> None:
        self.socket.sendall(packet(kind, body, flags))

    def new_id(self) -> bytes:
        self.last_id += 1
        return self.last_id.to_bytes(2)

    def read(self) -> None:
        """Waits for bytes, and handles all complete packets. Raises TimeoutError."""
        try:
            data = self.socket.recv(65536)
        except ConnectionResetError:
            data = b""
        self.is_open, self.input = bool(data), self.input + data
        while True:
            reader = Reader(self.input)
            try:
                first, body = reader.integer(1), Reader(reader.take(reader.variable()))
            except EOFError:
                return
            size, self.input = len(self.input) - len(reader.rest), reader.rest
            require(size <= (self.settings.packet_size_max or size), "a packet is too large [MQTT-3.1.2-24]")
            if first >> 4 == Kind.PUBLISH:
                self.receive(first, body)
            elif first >> 4 == Kind.PUBREL:
                packet_id = body.integer(2)
                self.send(Kind.PUBCOMP, packet_id.to_bytes(2))
                self.open_ids.discard(packet_id)
            else:
                self.answers.append((Kind(first >> 4), body))

    def receive(self, first: int, body: Reader) -> None:
        qos, topic = first >> 1 & 3, body.prefixed().decode().removeprefix(f"{self.prefix}/")
        packet_id = body.integer(2) if qos else 0
        properties: list[tuple[Property, Value]] = []
        for name, value in body.properties() if self.is_v5 else ():
            if name == Property.ALIAS and isinstance(value, int):
                require(0 < value <= self.settings.alias_max, "an alias is too high [MQTT-3.3.2-11]")
                topic = self.received_aliases[value] = topic or self.received_aliases[value]
            elif name == Property.MESSAGE_EXPIRY and isinstance(value, int) and LONG - 600 < value <= LONG:
                properties.append((name, LONG))
            else:
                properties.append((name, value))
        if qos:
            require(packet_id not in self.open_ids, "a packet identifier is in use [MQTT-2.2.1-4]")
            self.open_ids.add(packet_id)
        self.held.append((packet_id, Message(topic, body.rest, qos, bool(first & 1), tuple(properties))))
        if not self.is_paused:
            self.accept_held()

    def accept_held(self) -> None:
        for packet_id, message in self.held:
            self.messages.append(message)
            if message.qos:
                self.send(Kind.PUBACK if message.qos == 1 else Kind.PUBREC, packet_id.to_bytes(2))
            if message.qos == 1:
                self.open_ids.remove(packet_id)
        self.held.clear()

    def read_until(self, is_reached: Callable[[], object]) -> None:
        while not is_reached():
            require(self.is_open, f"the broker has closed the connection: {[(k, b.rest) for k, b in self.answers]}")
            self.read()
            limit = self.settings.receive_max or 65535
            require(len(self.open_ids) <= limit, "the Receive Maximum is exceeded [MQTT-3.3.4-9]")

    def answer(self, kind: Kind, packet_id: bytes = b"") -> Reader:
        """Waits for the next packet that is no delivery. Returns what follows its packet identifier."""
        self.read_until(lambda: self.answers)
        found, body = self.answers.pop(0)
        require(found == kind and body.rest.startswith(packet_id), f"{found.name} {body.rest!r} is no {kind.name}")
        return Reader(body.rest.removeprefix(packet_id))

    def settle(self) -> None:
        """Waits until the broker has read all packets, and no delivery is half acknowledged."""
        while True:
            count, was_idle = len(self.messages), self.is_paused or not self.open_ids
            self.send(Kind.PINGREQ)
            self.answer(Kind.PINGRESP)
            if was_idle and count == len(self.messages):
                return
            self.read_until(lambda: not self.open_ids)

    def connect(self) -> list[int]:
        """Returns the flag Session Present and the code of CONNACK."""
        step, will = self.settings, self.settings.will
        flags = 2 * step.is_clean + (4 + 8 * will.qos + 32 * will.retain if will else 0)
        body = prefixed(b"MQTT") + bytes([step.version, flags, 0, 60]) + self.properties(unless_zero(
            (Property.SESSION_EXPIRY, step.expiry), (Property.RECEIVE_MAX, step.receive_max),
            (Property.PACKET_SIZE_MAX, step.packet_size_max), (Property.ALIAS_MAX, step.alias_max)))
        body += prefixed(f"{self.prefix}c{step.client}".encode())
        if will:
            body += self.properties(will.properties) + self.topic(will.topic) + prefixed(will.payload)
        self.send(Kind.CONNECT, body)
        return list(self.answer(Kind.CONNACK).take(2))

    def change_filters(self, kind: Kind, properties: Properties, filters: bytes) -> list[int]:
        packet_id = self.new_id()
        self.send(kind, packet_id + self.properties(properties) + filters)
        body = self.answer(Kind(kind + 1), packet_id)
        body.take(body.variable() if self.is_v5 else 0)
        return list(body.rest)

    def subscribe(self, filters: tuple[Filter, ...], identifier: int = 0) -> list[int]:
        """Returns the codes of SUBACK."""
        encoded = b""
        for it in filters:
            options = it.qos + 4 * it.no_local + 8 * it.retain_as_published + 16 * it.retain_handling
            encoded += self.topic(it.pattern) + bytes([options])
        return self.change_filters(Kind.SUBSCRIBE, unless_zero((Property.SUBSCRIPTION_ID, identifier)), encoded)

    def unsubscribe(self, patterns: tuple[str, ...]) -> list[int]:
        """Returns the codes of UNSUBACK."""
        return self.change_filters(Kind.UNSUBSCRIBE, (), b"".join(map(self.topic, patterns)))

    def publish(self, step: Publish) -> None:
        """Sends the messages, and completes their acknowledgements. These must keep the order."""
        qos = step.messages[0].qos
        ids = [self.new_id() if qos else b"" for _ in step.messages]
        for packet_id, message in zip(ids, step.messages, strict=True):
            topic = self.topic(message.topic)
            if step.alias:
                topic = prefixed(b"") if self.sent_aliases.get(step.alias) == message.topic else topic
                self.sent_aliases[step.alias] = message.topic
                message = replace(message, properties=(*message.properties, (Property.ALIAS, step.alias)))
            body = topic + packet_id + self.properties(message.properties) + message.payload
            self.send(Kind.PUBLISH, body, 2 * qos + message.retain)
        for kind in [[], [Kind.PUBACK], [Kind.PUBREC, Kind.PUBCOMP]][qos]:
            for packet_id in ids:
                require(self.answer(kind, packet_id).rest[:1] < b"\x80", f"{kind.name} refuses a message")
            for packet_id in ids if kind == Kind.PUBREC else []:
                self.send(Kind.PUBREL, packet_id)

    def leave(self, step: Leave) -> None:
        if step.code is None:
            # The broker sees the end of the input, and the client sees when the broker has handled that.
            self.socket.shutdown(socket.SHUT_WR)
        else:
            expiry = () if step.expiry is None else ((Property.SESSION_EXPIRY, step.expiry),)
            self.send(Kind.DISCONNECT, bytes([step.code]) + encode_properties(expiry) if self.is_v5 else b"")
        self.await_end()

    def await_end(self) -> int | None:
        """Waits until the broker closes the connection. Returns the code of its DISCONNECT, if it sends one."""
        self.is_paused = True
        while self.is_open:
            self.read()
        self.socket.close()
        return next((body.integer(1) for kind, body in self.answers if kind == Kind.DISCONNECT), None)
