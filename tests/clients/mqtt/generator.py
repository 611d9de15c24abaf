"""Makes the random history for a seed. This module does not depend on a broker."""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field

from steps import LONG, WITH_WILL, Connect, Filter, Leave, Message, Pause, Publish, Resume, Step, Subscribe, Unsubscribe
from wire import V3, V5, Properties, Property, Value

CLIENTS = 3
STEPS = 30
TOPICS = ["a", "a/b", "a/b/c", "a/", "b/b", "b/v1.0 ü"]
PATTERNS = [*TOPICS, "#", "+", "a/#", "a/+", "+/b", "+/+", "b/#", "a/b/#", "+/+/c"]
# Only a message with this padding exceeds the Maximum Packet Size.
PADDING = b"." * 600
PACKET_SIZE_MAX = 500
# Some of these texts cannot be a NATS header.
TEXTS = [b"a", b"a", b"b", b"Tag", b"text/plain", b"", b" a", b"a:b", "ü".encode(), b"Nats-Msg-Id", b"Content-Type"]


def matches(pattern: str, topic: str) -> bool:
    levels, wanted = topic.split("/"), pattern.split("/")
    if wanted[-1] == "#":
        wanted.pop()
        levels = levels[:len(wanted)]
    return len(levels) == len(wanted) and all(it in ("+", level) for it, level in zip(wanted, levels, strict=True))


def overlap(first: str, second: str) -> bool:
    return first != second and any(matches(first, it) and matches(second, it) for it in TOPICS)


@dataclass
class Session:
    """What the generator must know about a client to choose its next step."""

    connection: Connect | None = None
    is_kept: bool = False
    is_paused: bool = False
    patterns: set[str] = field(default_factory=set)


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.sessions = [Session() for _ in range(CLIENTS)]
        self.message_count = 0

    def history(self) -> Iterator[Step]:
        """Yields the steps. The last ones fetch all queues, and send a marker through each filter."""
        for _ in range(STEPS):
            yield self.step(self.random.randrange(CLIENTS))
        for client, session in enumerate(self.sessions):
            if not session.connection:
                yield Connect(client, V5, is_clean=False)
            elif session.is_paused:
                yield Resume(client)
        yield Connect(CLIENTS, V5, is_clean=True)
        for qos in 0, 1:
            yield Publish(CLIENTS, tuple(Message(topic, b"marker", qos) for topic in TOPICS))
        yield Subscribe(CLIENTS, (Filter("#", 2),))

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def step(self, client: int) -> Step:
        session = self.sessions[client]
        if not session.connection or self.chance(0.08):
            return self.connect(client)
        is_v5 = session.connection.version == V5
        if self.chance(0.13):
            return self.leave(client, is_v5)
        if session.is_paused and self.chance(0.3):
            session.is_paused = False
            return Resume(client)
        if session.is_paused or self.chance(0.5 if session.patterns else 0.2):
            return self.publish(client, is_v5)
        if session.patterns and not session.connection.packet_size_max and self.chance(0.3):
            session.is_paused = True
            return Pause(client)
        if self.chance(0.2):
            patterns = {self.random.choice(sorted(session.patterns) or PATTERNS), self.random.choice(PATTERNS)}
            session.patterns -= patterns
            return Unsubscribe(client, tuple(sorted(patterns)))
        return self.subscribe(client, is_v5)

    def connect(self, client: int) -> Connect:
        choice, session = self.random.choice, self.sessions[client]
        is_v5, is_clean = self.chance(0.7), self.chance(0.25)
        will = self.message(choice(TOPICS), self.random.randrange(3), is_v5) if self.chance(0.4) else None
        if is_v5:
            limits = choice([0, 0, 1, 2, 5]), choice([0, 0, 0, PACKET_SIZE_MAX]), choice([0, 2])
            step = Connect(client, V5, is_clean, choice([0, LONG, LONG, 2**32 - 1]), will, *limits)
        else:
            step = Connect(client, V3, is_clean, will=will)
        if is_clean or not session.is_kept:
            session.patterns.clear()
        session.connection, session.is_paused = step, False
        session.is_kept = step.expiry > 0 if is_v5 else not is_clean
        return step

    def leave(self, client: int, is_v5: bool) -> Leave:
        session = self.sessions[client]
        session.connection, session.is_paused = None, False
        code = self.random.choice([None, None, 0, 0, WITH_WILL] if is_v5 else [None, 0])
        if is_v5 and code is not None and session.is_kept and self.chance(0.3):
            session.is_kept = self.chance(0.5)
            return Leave(client, code, LONG * session.is_kept)
        return Leave(client, code)

    def subscribe(self, client: int, is_v5: bool) -> Subscribe:
        known = self.sessions[client].patterns
        filters: dict[str, Filter] = {}
        for _ in range(self.random.choice([1, 1, 2])):
            pattern = self.random.choice([it for it in PATTERNS if not any(overlap(it, other) for other in known)])
            known.add(pattern)
            options = (self.chance(0.25), self.chance(0.4), self.random.randrange(3)) if is_v5 else (False, False, 0)
            filters[pattern] = Filter(pattern, self.random.randrange(3), *options)
        identifier = self.random.choice([0, 0, 1, 200, 268_435_455]) if is_v5 else 0
        return Subscribe(client, tuple(filters.values()), identifier)

    def publish(self, client: int, is_v5: bool) -> Publish:
        qos, topic = self.random.randrange(3), self.random.choice(TOPICS)
        count = self.random.choice([1, 1, 2, 4])
        messages = tuple(self.message(topic, qos, is_v5, may_be_odd=True) for _ in range(count))
        return Publish(client, messages, self.random.choice([0, 0, 1, 2]) if is_v5 else 0)

    def message(self, topic: str, qos: int, is_v5: bool, may_be_odd: bool = False) -> Message:
        """Returns a message with a unique payload. With `may_be_odd`, the payload can also be large or empty."""
        self.message_count += 1
        payload = b"m%d" % self.message_count
        if may_be_odd and self.chance(0.25):
            payload = self.random.choice([b"", payload + PADDING])
        return Message(topic, payload, qos, self.chance(0.35), self.properties() if is_v5 and self.chance(0.6) else ())

    def properties(self) -> Properties:
        choice = self.random.choice
        candidates: list[tuple[Property, Value]] = [
            (Property.PAYLOAD_FORMAT, choice([0, 1])),
            (Property.MESSAGE_EXPIRY, LONG),
            (Property.CONTENT_TYPE, choice(TEXTS)),
            (Property.RESPONSE_TOPIC, choice([b"answers/1", b"/v1.0//a b/"])),
            (Property.CORRELATION_DATA, self.random.randbytes(choice([0, 1, 16]))),
            *((Property.USER, (choice(TEXTS), choice(TEXTS))) for _ in range(3)),
        ]
        return tuple(self.random.sample(candidates, self.random.randint(1, 5)))
