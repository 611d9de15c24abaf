"""Encodes and decodes the parts of packets of MQTT 3.1.1 and 5. This module does not depend on sockets."""

from enum import IntEnum

# Protocol levels in CONNECT.
V3, V5 = 4, 5


class Kind(IntEnum):
    """Type of a packet."""

    CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 1, 2, 3, 4, 5, 6, 7
    SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT = 8, 9, 10, 11, 12, 13, 14


class Property(IntEnum):
    """Identifier of a property of MQTT 5."""

    PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION_DATA = 1, 2, 3, 8, 9
    SUBSCRIPTION_ID, SESSION_EXPIRY, RECEIVE_MAX, ALIAS_MAX, ALIAS, USER, PACKET_SIZE_MAX = 11, 17, 33, 34, 35, 38, 39

    def __repr__(self) -> str:
        return self.name


Value = int | bytes | tuple[bytes, bytes]
Properties = tuple[tuple[Property, Value], ...]

# Size in bytes of each property that is an integer of a fixed size.
SIZES = {
    Property.PAYLOAD_FORMAT: 1, Property.MESSAGE_EXPIRY: 4, Property.SESSION_EXPIRY: 4, Property.RECEIVE_MAX: 2,
    Property.ALIAS_MAX: 2, Property.ALIAS: 2, Property.PACKET_SIZE_MAX: 4,
}


def variable(number: int) -> bytes:
    """Encodes a Variable Byte Integer."""
    rest, digit = divmod(number, 128)
    return bytes([digit + 128]) + variable(rest) if rest else bytes([digit])


def prefixed(data: bytes) -> bytes:
    """Encodes a string or binary data."""
    return len(data).to_bytes(2) + data


def encode_properties(properties: Properties) -> bytes:
    data = b""
    for name, value in properties:
        if isinstance(value, int):
            encoded = value.to_bytes(SIZES[name]) if name in SIZES else variable(value)
        else:
            encoded = prefixed(value) if isinstance(value, bytes) else b"".join(map(prefixed, value))
        data += bytes([name]) + encoded
    return variable(len(data)) + data


def packet(kind: Kind, body: bytes = b"", flags: int = 0) -> bytes:
    """Encodes a packet. It adds the flags that the standard prescribes for its kind."""
    if kind in (Kind.PUBREL, Kind.SUBSCRIBE, Kind.UNSUBSCRIBE):
        flags = 2
    return bytes([kind * 16 + flags]) + variable(len(body)) + body


class Reader:
    """Decoder for the bytes in `rest`. Its methods raise EOFError if bytes are missing."""

    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, count: int) -> bytes:
        if count > len(self.rest):
            raise EOFError("a packet is too short")
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def integer(self, size: int) -> int:
        return int.from_bytes(self.take(size))

    def variable(self) -> int:
        digit = self.integer(1)
        return digit if digit < 128 else digit - 128 + 128 * self.variable()

    def prefixed(self) -> bytes:
        return self.take(self.integer(2))

    def value(self, name: Property) -> Value:
        if name in SIZES:
            return self.integer(SIZES[name])
        if name == Property.SUBSCRIPTION_ID:
            return self.variable()
        return (self.prefixed(), self.prefixed()) if name == Property.USER else self.prefixed()

    def properties(self) -> Properties:
        """Decodes the properties of a PUBLISH. Only the user properties keep their order."""
        block = Reader(self.take(self.variable()))
        found = []
        while block.rest:
            name = Property(block.integer(1))
            found.append((name, block.value(name)))
        return tuple(sorted(found, key=lambda it: it[0]))
