"""The steps of a history. Each is an action of one client, which its number names."""

from dataclasses import dataclass

from wire import Properties

# Expiry in seconds that no history reaches.
LONG = 100_000
# Reason code of DISCONNECT that asks for the will.
WITH_WILL = 4


@dataclass(frozen=True)
class Message:
    """Application message. Its topic lacks the prefix of the history."""

    topic: str
    payload: bytes
    qos: int
    retain: bool = False
    properties: Properties = ()


@dataclass(frozen=True)
class Filter:
    """Topic filter with its subscription options."""

    pattern: str
    qos: int
    no_local: bool = False
    retain_as_published: bool = False
    retain_handling: int = 0


@dataclass(frozen=True)
class Connect:
    """New connection, which takes over if the client is connected. A limit of 0 is not sent."""

    client: int
    version: int
    is_clean: bool
    expiry: int = 0
    will: Message | None = None
    receive_max: int = 0
    packet_size_max: int = 0
    alias_max: int = 0


@dataclass(frozen=True)
class Leave:
    """End of a connection. Without a `code`, the client sends no DISCONNECT."""

    client: int
    code: int | None = None
    expiry: int | None = None


@dataclass(frozen=True)
class Subscribe:
    client: int
    filters: tuple[Filter, ...]
    identifier: int = 0


@dataclass(frozen=True)
class Unsubscribe:
    client: int
    patterns: tuple[str, ...]


@dataclass(frozen=True)
class Publish:
    """Messages with one QoS, which are sent at once. The topic is left out if `alias` already stands for it."""

    client: int
    messages: tuple[Message, ...]
    alias: int = 0


@dataclass(frozen=True)
class Pause:
    """The client stops acknowledging, until it resumes or its connection ends."""

    client: int


@dataclass(frozen=True)
class Resume:
    client: int


Step = Connect | Leave | Subscribe | Unsubscribe | Publish | Pause | Resume
