"""Tests MQTT 5 with paho-mqtt and MQTT.js, for check_mqtt.py."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

import nats
from nats.aio.client import Client
from nats.aio.msg import Msg
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from with_server import PASSWORD, TIMEOUT, USER, Device, WithServer


def properties(packet: int, **values: object) -> Properties:
    result = Properties(packet)  # type: ignore[no-untyped-call]
    for name, value in values.items():
        setattr(result, name, value)
    return result


def last_properties(device: Device) -> dict[str, object]:
    """Returns the properties of the last delivery."""
    return {name: value for name, value in vars(device.last_properties).items() if name[0].isupper()}


class WithService(WithServer):
    """Test case with a NATS service that answers on `upper` with the request in capital letters."""

    @contextlib.asynccontextmanager
    async def service(self) -> AsyncIterator[Client]:
        client = await nats.connect(self.server.url, user=USER, password=PASSWORD)

        async def answer(request: Msg) -> None:
            headers = {name: value for name, value in (request.headers or {}).items() if name == "Nmqtt-Correlation"}
            await client.publish(request.reply, request.data.upper(), headers=headers or None)

        try:
            await client.subscribe("upper", cb=answer)
            await client.request("upper", b"ready", TIMEOUT)
            yield client
        finally:
            await client.close()

    def run_with_service(self, test: Callable[[], None]) -> None:
        async def run() -> None:
            async with self.service():
                await asyncio.to_thread(test)

        asyncio.run(run())


class Paho(WithService):
    def modern(self, name: str, is_clean: bool = True, password: str = PASSWORD, **values: object) -> Device:
        """Returns a device of MQTT 5. `values` are the properties of its CONNECT."""
        return self.device(name, is_clean, password, properties(PacketTypes.CONNECT, **values))

    def test_properties_arrive_with_each_qos(self) -> None:
        sender, receiver, old = self.modern("sender"), self.modern("receiver"), self.device("old")
        receiver.subscribe("state", 2)
        old.subscribe("state", 2)
        sent: dict[str, object] = {
            "PayloadFormatIndicator": 1, "ContentType": "text/plain", "ResponseTopic": "answers/1",
            "CorrelationData": b"\0\xff", "UserProperty": [("b", "1"), ("a b", "ü"), ("b", "2")],
        }
        for qos in range(3):
            sender.publish("state", b"on", qos, properties=properties(PacketTypes.PUBLISH, **sent))
            self.assertEqual([receiver.take(1), old.take(1)], [[("state", b"on", qos, False)]] * 2)
            self.assertEqual(last_properties(receiver), sent)

    def test_session_with_an_expiry_outlasts_a_kill_of_the_server(self) -> None:
        for name, expiry in ("truck", 3600), ("visitor", 0):
            device = self.modern(name, SessionExpiryInterval=expiry)
            device.subscribe("jobs", 1)
            device.disconnect()
        self.modern("office").publish("jobs", b"load", 1)
        self.server.start()
        self.assertFalse(self.modern("visitor", is_clean=False).flags.session_present)
        self.assertEqual(self.modern("truck", is_clean=False).take(1), [("jobs", b"load", 1, False)])

    def test_device_calls_a_nats_service(self) -> None:
        def call() -> None:
            device = self.modern("device")
            device.subscribe("answers/1", 1)
            for qos in range(3):
                request = properties(PacketTypes.PUBLISH, ResponseTopic="answers/1", CorrelationData=bytes([qos]))
                device.publish("upper", b"hello", qos, properties=request)
                self.assertEqual(device.take(1), [("answers/1", b"HELLO", 0, False)])
                self.assertEqual(last_properties(device), {"CorrelationData": bytes([qos])})

        self.run_with_service(call)

    def test_nats_client_calls_a_device(self) -> None:
        lamp = self.modern("lamp")
        lamp.subscribe("lamp/get", 1)

        def answer() -> None:
            lamp.take(1)
            request = last_properties(lamp)
            self.assertEqual(request["UserProperty"], [("Trace", "7")])
            reply = properties(PacketTypes.PUBLISH, UserProperty=("Room", "hall"))
            lamp.publish(str(request["ResponseTopic"]), b"on", 0, properties=reply)

        async def call() -> None:
            async with self.service() as client:
                request = client.request("lamp.get", b"", TIMEOUT, headers={"Trace": "7"})
                reply, _ = await asyncio.gather(request, asyncio.to_thread(answer))
                self.assertEqual((reply.data, (reply.headers or {}).get("Room")), (b"on", "hall"))

        asyncio.run(call())

    def test_reason_codes_name_the_cause(self) -> None:
        self.assertEqual(self.modern("stranger", password="wrong").code, "Not authorized")
        device = self.modern("device")
        codes: list[ReasonCode] = []
        device.client.on_publish = lambda _client, _data, _id, code, _more: codes.append(code)
        device.client.on_unsubscribe = lambda _client, _data, _id, found, _more: codes.extend(found)
        device.client.on_disconnect = lambda _client, _data, _flags, code, _more: codes.append(code)
        device.client.subscribe("secret", 1)
        device.run_until(lambda: device.subacks)
        codes.extend(device.subacks.pop())
        device.publish("secret", b"", 1)
        device.client.unsubscribe("unknown")
        device.run_until(lambda: len(codes) == 3)
        self.modern("device")
        device.run_until(lambda: len(codes) == 4)
        self.assertEqual(codes, ["Not authorized", "Not authorized", "No subscription found", "Session taken over"])


class MqttJs(WithService):
    def test_over_websocket(self) -> None:
        self.run_with_service(lambda: self.run_node("version_5.cjs"))
