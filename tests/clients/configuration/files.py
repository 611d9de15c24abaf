"""Random configuration files, with repeated blocks, includes, variables and empty values."""

import json
import pathlib
import random
from collections.abc import Callable, Iterator
from typing import TypeAlias

Value: TypeAlias = "str | int | bool | list[Value] | Block"

# The user whom the client certificate of scripts/certs names.
CERTIFIED = "alice@example.com"
USERS = (CERTIFIED, "bob", "carol", "dave", "erin")
NKEY = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4"
SUBJECTS = ("x.a", "x.b", "y")
ALIASES = {
    "leafnodes": "leaf", "websocket": "ws", "user": "username", "password": "pass", "publish": "pub",
    "subscribe": "sub", "max_connections": "max_conn", "allowed_connection_types": "clients",
}
# Keys that nats-server knows only in this spelling, and names of accounts.
FIXED = ("system_account", "account", "subject", "APP", "OPS", "SYS")


class Block:
    """Entries in the order of the file. A key can be repeated."""

    def __init__(self, **entries: "Value | None") -> None:
        self.entries = [(key, value) for key, value in entries.items() if value is not None]

    def get(self, *path: str) -> "Value | None":
        """Returns the value that counts for a path of keys, which is the last one."""
        value = dict(self.entries).get(path[0])
        if len(path) == 1:
            return value
        return value.get(*path[1:]) if isinstance(value, Block) else None

    def walk(self, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], "Block"]]:
        """Yields this block and all inside of it that count, each with its path."""
        yield path, self
        for key, value in dict(self.entries).items():
            for item in value if isinstance(value, list) else [value]:
                if isinstance(item, Block):
                    yield from item.walk((*path, key))


class Generator:
    """Chooses the content of one file. Each method returns the value of the key with its name."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.has_devices = self.chance(0.2)
        self.unused = list(USERS)

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def block(self, **parts: tuple[float, Callable[[], Value]]) -> Block:
        """Returns a block that has each key with the given probability, and some keys twice."""
        block = Block()
        for key, (share, make) in parts.items():
            for _ in range(self.chance(share) * (1 + self.chance(0.15))):
                block.entries.append((key, make()))
        self.random.shuffle(block.entries)
        return block

    def one_of(self, *values: Value) -> Callable[[], Value]:
        return lambda: self.random.choice(values)

    def file(self) -> Block:
        # With JetStream, which devices need, a single nats-server has neither routes nor gateways.
        servers = 0 if self.has_devices else 0.15
        # It also admits no device without JetStream, which $G lacks as soon as there are accounts.
        accounts = self.chance(0.5) if self.has_devices else 0.45
        file = self.block(
            authorization=(0.6 * (accounts < 1), self.authorization), accounts=(accounts, self.accounts),
            tls=(0.15, self.tls),
            allow_non_tls=(0.1, self.one_of(True, True, False)), no_auth_user=(0.06, self.one_of("bob", "")),
            max_connections=(0.03, self.one_of(0, -1, 1000)), resolver=(0.04, self.one_of("MEMORY")),
            websocket=(0.35, self.websocket), leafnodes=(0.3, self.leafnodes), cluster=(servers, self.servers),
            gateway=(servers / 2, self.servers), mqtt=(self.has_devices, self.mqtt))
        has_system = file.get("accounts", "SYS") is not None and self.chance(0.8)
        file.entries += Block(
            listen="127.0.0.1:-1", server_name="n1", system_account="SYS" if has_system else None,
            jetstream=Block(store_dir="store") if self.has_devices else None).entries
        if not self.has_devices and self.chance(0.06):
            file.entries.append((self.random.choice(["websocket", "cluster", "accounts", "operator"]), ""))
        return file

    def login(self) -> Block:
        return self.random.choices([
            Block(user="bob", password="pw"), Block(token="pw"), Block(), Block(timeout=9), Block(user="bob"),
            Block(user="", password=""), Block(token=""), Block(password="pw")], [12, 6, 2, 2, 1, 1, 1, 0.5])[0]

    def authorization(self) -> Block:
        if self.chance(0.25):
            return self.login()
        return self.block(users=(0.97, self.users), default_permissions=(0.25, self.permissions))

    def users(self) -> Value:
        count = self.random.choices([0, 1, 2], [1, 12, 6])[0]
        return [self.user() for _ in range(count)]

    def user(self) -> Block:
        types = self.one_of(["STANDARD"], ["WEBSOCKET", "MQTT"], ["STANDARD", "LEAFNODE"], ["IN_PROCESS"], [])
        user = self.block(permissions=(0.5, self.permissions), allowed_connection_types=(0.15, types))
        if self.chance(0.05):
            user.entries.append(("nkey", NKEY))
        else:
            self.unused = self.unused or list(USERS)
            name = self.unused.pop(self.random.randrange(len(self.unused)))
            lacks_password = self.chance(0.08 if name == CERTIFIED else 0.005)
            user.entries += Block(user=name, password=None if lacks_password else "pw").entries
        return user

    def permissions(self) -> Block:
        return self.block(publish=(0.85, self.direction), subscribe=(0.85, self.direction),
                          allow_responses=(0.1, self.one_of(True, False)))

    def direction(self) -> Value:
        subjects = self.one_of("x.a", "x.*", ">", ["x.b", "y"], ["y"], [])
        return subjects() if self.chance(0.5) else self.block(allow=(0.6, subjects), deny=(0.6, subjects))

    def accounts(self) -> Block:
        accounts = self.block(APP=(self.has_devices or 0.8, self.account), OPS=(0.5, self.account),
                              SYS=(0.4 * (not self.has_devices), self.account))
        exporter, importer = accounts.get("APP"), accounts.get("OPS")
        if isinstance(exporter, Block) and isinstance(importer, Block) and self.chance(0.4):
            exporter.entries.append(("exports", [Block(stream="x.*")]))
            importer.entries.append(("imports", [Block(stream=Block(account="APP", subject="x.a"))]))
        for _, account in accounts.entries:
            if self.has_devices and isinstance(account, Block):
                account.entries.append(("jetstream", "enabled"))
        return accounts

    def account(self) -> Block:
        return self.block(users=(self.has_devices or 0.9, self.users), default_permissions=(0.15, self.permissions))

    def tls(self) -> Block:
        if self.chance(0.15):
            return Block()
        # With both keys, nats-server takes the value of `verify` from one of them at random.
        block = self.block(verify=(0.3, self.one_of(True, True, False)))
        if block.get("verify") is not False and self.chance(0.4):
            block.entries.append(("verify_and_map", True))
        block.entries += Block(
            cert_file="../ecserver-cert.pem", key_file="../ecserver-key.pem", ca_file="../ca.pem").entries
        return block

    def port(self, **parts: tuple[float, Callable[[], Value]]) -> Block:
        return self.block(listen=(0.95, self.one_of("127.0.0.1:-1")), tls=(0.15, self.tls), **parts)

    def mqtt(self) -> Block:
        return self.port(authorization=(0.2, self.login), no_auth_user=(0.06, self.one_of("bob", "")))

    def websocket(self) -> Block:
        block = self.mqtt()
        block.entries.append(("no_tls", block.get("tls") is None or self.chance(0.2)))
        return block

    def leafnodes(self) -> Block:
        def login() -> Block:
            if self.chance(0.4):
                return Block(users=[Block(user=it, password="pw") for it in USERS[:self.random.randrange(3)]])
            return self.login()

        return self.port(authorization=(0.5, login))

    def servers(self) -> Block:
        block = self.port(authorization=(0.6, self.login))
        block.entries.append(("name", "EAST"))
        return block


class Writer:
    """Writes a block as files, and chooses their spelling, includes and variables."""

    def __init__(self, seed: int, folder: pathlib.Path) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.folder = folder
        self.names = 0

    def write(self, entries: list[tuple[str, Value]], name: str = "main.conf") -> None:
        # An included file does not see the variables of the file around it.
        variables: list[str] = []
        lines = self.lines(entries, variables)
        (self.folder / name).write_text("\n".join([*variables, *lines, ""]))

    def lines(self, entries: list[tuple[str, Value]], variables: list[str]) -> list[str]:
        if entries and self.random.random() < 0.1:
            start = self.random.randrange(len(entries))
            end = self.random.randint(start + 1, len(entries))
            name = f"{self.new_name()}.conf"
            self.write(entries[start:end], name)
            return [*self.lines(entries[:start], variables), f"include {name}", *self.lines(entries[end:], variables)]
        return [self.key(key) + self.random.choice([": ", " = ", " "]) + self.text(value, variables)
                for key, value in entries]

    def key(self, key: str) -> str:
        """Returns the spelling of a key, which is the same in all files of a seed."""
        spellings = [key] if key in FIXED else [key, key, key.upper(), ALIASES.get(key, key), f'"{key}"']
        return random.Random(f"{self.seed} {key}").choice(spellings)

    def text(self, value: Value, variables: list[str]) -> str:
        if isinstance(value, Block):
            text = "\n".join(["{", *self.lines(value.entries, variables), "}"])
        elif isinstance(value, list):
            text = "[" + ", ".join(self.text(it, variables) for it in value) + "]"
        else:
            text = json.dumps(value)
        if self.random.random() < 0.95:
            return text
        name = self.new_name()
        variables.append(f"{name} = {text}")
        return f"${name}"

    def new_name(self) -> str:
        self.names += 1
        return f"PART{self.names}"
