"""Tests a server with real MQTT clients, for scripts/check-mqtt. Each test has its own server."""

import asyncio
import subprocess
import sys
import unittest
from collections.abc import Callable

import nats
from installs import debian_program
from with_server import HOST, PASSWORD, TIMEOUT, USER, Device, WithServer


class Paho(WithServer):
    def test_messages_arrive_in_order_with_the_lower_qos(self) -> None:
        sender = self.device("sender")
        payloads = [b"", bytes(range(256)), b"x" * 100_000]
        for granted in range(3):
            receiver = self.device(f"receiver{granted}")
            receiver.subscribe(f"{granted}/+", granted)
            for qos in range(3):
                topic = f"{granted}/v1.{qos}"
                for payload in payloads:
                    sender.publish(topic, payload, qos)
                self.assertEqual(receiver.take(3), [(topic, it, min(qos, granted), False) for it in payloads])

    def check_session(self, qos: int, while_absent: Callable[[], None]) -> None:
        """Checks that a session keeps its filter, and the messages that its device has missed."""
        truck = self.device("truck", is_clean=False)
        self.assertFalse(truck.flags.session_present)
        truck.subscribe("jobs/#", qos)
        truck.disconnect()
        office = self.device("office")
        office.publish("jobs/a", b"1", qos)
        office.publish("jobs", b"2", qos)
        office.disconnect()
        while_absent()
        truck = self.device("truck", is_clean=False)
        self.assertTrue(truck.flags.session_present)
        self.assertCountEqual(truck.take(2), [("jobs/a", b"1", qos, False), ("jobs", b"2", qos, False)])
        self.device("office").publish("jobs/a", b"3", qos)
        self.assertEqual(truck.take(1), [("jobs/a", b"3", qos, False)])

    def test_session_outlasts_a_reconnect(self) -> None:
        self.check_session(1, lambda: None)

    def test_session_outlasts_a_kill_of_the_server(self) -> None:
        self.check_session(2, self.server.start)

    def test_last_retained_message_outlasts_a_restart(self) -> None:
        sensor = self.device("sensor")
        for topic, payload in [("room/a", b"old"), ("room/b", b"old"), ("room/a", b""), ("room/b", b"new")]:
            sensor.publish(topic, payload, 1, retain=True)
        sensor.disconnect()
        self.server.terminate()
        self.server.start()
        panel = self.device("panel")
        panel.subscribe("room/+", 1)
        self.assertEqual(panel.take(1), [("room/b", b"new", 1, True)])
        self.device("sensor").publish("room/b", b"live", 1, retain=True)
        self.assertEqual(panel.take(1), [("room/b", b"live", 1, False)])

    def test_wrong_password_is_refused(self) -> None:
        self.assertEqual(self.device("stranger", password="wrong").code, "Not authorized")

    def test_devices_and_nats_clients_reach_each_other(self) -> None:
        asyncio.run(self.exchange_with_nats(self.device("lamp")))

    async def exchange_with_nats(self, lamp: Device) -> None:
        client = await nats.connect(self.server.url, user=USER, password=PASSWORD)
        states = await client.subscribe("state.*")
        lamp.subscribe("command/+", 1)
        await client.publish("command.lamp", b"on")
        await client.flush()
        # nats-py writes a PING before the messages in its buffer, so only the second PONG confirms them.
        await client.flush()
        self.assertEqual(lamp.take(1), [("command/lamp", b"on", 0, False)])
        for qos in range(3):
            lamp.publish("state/lamp", b"%d" % qos, qos)
            state = await states.next_msg(TIMEOUT)
            self.assertEqual((state.subject, state.data), ("state.lamp", b"%d" % qos))
        await client.close()


class Mosquitto(WithServer):
    def command(self, program: str, arguments: str) -> list[str]:
        path = debian_program(program, "mosquitto-clients")
        return [path, "-h", HOST, "-p", str(self.port()), "-u", USER, "-P", PASSWORD, *arguments.split()]

    def output(self, program: str, arguments: str) -> str:
        return subprocess.check_output(self.command(program, arguments), text=True, timeout=TIMEOUT)

    def subscriber(self, arguments: str) -> subprocess.Popen[str]:
        """Starts mosquitto_sub for one message, and waits until it has subscribed."""
        command = self.command("mosquitto_sub", f"-d -C 1 -W {TIMEOUT} -F got:%t:%p:%q {arguments}")
        process = self.enterContext(subprocess.Popen(["stdbuf", "-oL", *command], stdout=subprocess.PIPE, text=True))
        self.addCleanup(process.kill)
        self.assertTrue(any(line.startswith("Subscribed") for line in process.stdout or []))
        return process

    def assert_gets(self, subscriber: subprocess.Popen[str], message: str) -> None:
        self.assertIn(f"got:{message}\n", list(subscriber.stdout or []))

    def test_each_qos_arrives(self) -> None:
        for qos in range(3):
            subscriber = self.subscriber(f"-t {qos}/# -q {qos}")
            self.output("mosquitto_pub", f"-t {qos}/a -m hello -q {qos}")
            self.assert_gets(subscriber, f"{qos}/a:hello:{qos}")

    def test_session_keeps_messages(self) -> None:
        session = "-i truck -c -t jobs -q 1"
        self.output("mosquitto_sub", f"{session} -E")
        self.output("mosquitto_pub", "-t jobs -m load -q 1")
        self.assertEqual(self.output("mosquitto_sub", f"{session} -C 1"), "load\n")

    def test_killed_client_leaves_its_retained_will(self) -> None:
        watcher = self.subscriber("-t state/+ -q 1")
        self.subscriber("-t unused --will-topic state/truck --will-payload gone --will-qos 1 --will-retain").kill()
        self.assert_gets(watcher, "state/truck:gone:1")
        self.assertEqual(self.output("mosquitto_sub", "-t state/+ -C 1 -F %p"), "gone\n")


class MqttJs(WithServer):
    def test_over_websocket(self) -> None:
        self.run_node("over_websocket.cjs")


if __name__ == "__main__":
    unittest.main(module=None, argv=[sys.argv[0], "__main__", "version_5"], verbosity=2)
