"""The server and the client of paho-mqtt for the tests of check_mqtt.py."""

import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable

from installs import debian_program, npm_packages
from paho.mqtt.client import Client, ConnectFlags, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from server_process import Server

HOST = "127.0.0.1"
USER, PASSWORD = "device", "secret"
CONFIG = f"""
server_name: broker
jetstream {{ store_dir: "@STORE@" }}
authorization {{ users: [{{ user: {USER}, password: {PASSWORD}, permissions: {{
    publish: {{ deny: secret }}, subscribe: {{ deny: secret }}
}} }}] }}
mqtt {{ listen: "{HOST}:-1" }}
websocket {{ listen: "{HOST}:-1", no_tls: true }}
"""
# Time limit in seconds for anything that must happen.
TIMEOUT = 20
# Longest time in seconds between two checks of a condition.
PAUSE = 0.01

# Topic, payload, QoS and retain flag of a delivery.
Message = tuple[str, bytes, int, bool]


class Device:
    """Client of paho-mqtt without a thread. Each method returns when the server has answered.

    It speaks MQTT 5 if it gets `properties` for its CONNECT.
    """

    def __init__(self, port: int, name: str, is_clean: bool, password: str, properties: Properties | None) -> None:
        self.last_properties: Properties | None = None
        self.messages: list[Message] = []
        self.connacks: list[tuple[ConnectFlags, ReasonCode]] = []
        self.subacks: list[list[ReasonCode]] = []
        version = MQTTProtocolVersion.MQTTv5 if properties else MQTTProtocolVersion.MQTTv311
        self.client = Client(
            CallbackAPIVersion.VERSION2, name, None if properties else is_clean, protocol=version,
            reconnect_on_failure=False)
        self.client.on_connect = lambda _client, _data, flags, code, _more: self.connacks.append((flags, code))
        self.client.on_subscribe = lambda _client, _data, _id, codes, _more: self.subacks.append(codes)
        self.client.on_message = lambda _client, _data, message: self.keep(message)
        self.client.username_pw_set(USER, password)
        if properties:
            self.client.connect(HOST, port, clean_start=is_clean, properties=properties)
        else:
            self.client.connect(HOST, port)
        self.run_until(lambda: self.connacks)
        self.flags, self.code = self.connacks[0]

    def keep(self, message: MQTTMessage) -> None:
        self.last_properties = message.properties
        self.messages.append((message.topic, bytes(message.payload), message.qos, message.retain))

    def run_until(self, is_reached: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not is_reached():
            assert self.client.socket(), "the server has closed the connection"
            assert time.monotonic() < deadline, f"no answer after {self.messages}"
            self.client.loop(PAUSE)

    def subscribe(self, pattern: str, qos: int) -> None:
        self.client.subscribe(pattern, qos)
        self.run_until(lambda: self.subacks)
        assert self.subacks.pop() == [qos], "the QoS is not granted"

    def publish(
        self, topic: str, payload: bytes, qos: int, retain: bool = False, properties: Properties | None = None
    ) -> None:
        self.run_until(self.client.publish(topic, payload, qos, retain, properties).is_published)

    def take(self, count: int) -> list[Message]:
        """Waits for `count` messages, and returns all that have arrived."""
        self.run_until(lambda: len(self.messages) >= count)
        taken, self.messages = self.messages, []
        return taken

    def disconnect(self) -> None:
        self.client.disconnect()
        self.run_until(lambda: not self.client.socket())


class WithServer(unittest.TestCase):
    """Test case with a new server and a new store for each test."""

    def setUp(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        config = pathlib.Path(folder, "server.conf")
        config.write_text(CONFIG.replace("@STORE@", f"{folder}/store"))
        self.server = self.enterContext(Server([*sys.argv[1:], "-c", str(config)]))

    def port(self, kind: str = "MQTT") -> int:
        """Returns the port that the log names for a kind of clients."""
        deadline = time.monotonic() + TIMEOUT
        while not (found := re.search(rf"{kind} clients on \S+:(\d+)\s", self.server.log())):
            assert time.monotonic() < deadline, self.server.log()
            time.sleep(PAUSE)
        return int(found[1])

    def device(
        self, name: str, is_clean: bool = True, password: str = PASSWORD, properties: Properties | None = None
    ) -> Device:
        device = Device(self.port(), name, is_clean, password, properties)
        self.addCleanup(device.client.disconnect)
        return device

    def run_node(self, script: str) -> None:
        """Runs a script for MQTT.js with the URLs for WebSocket and TCP, and the login."""
        program = pathlib.Path(__file__).with_name(script)
        environment = {**os.environ, "NODE_PATH": str(npm_packages("mqtt", "mqtt@5.16.1"))}
        urls = [f"ws://{HOST}:{self.port('websocket')}/mqtt", f"mqtt://{HOST}:{self.port()}"]
        command = [debian_program("node", "nodejs"), str(program), *urls, USER, PASSWORD]
        subprocess.run(command, env=environment, check=True, timeout=TIMEOUT)
