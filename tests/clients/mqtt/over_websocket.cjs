// Usage: node over_websocket.cjs WEBSOCKET_URL TCP_URL USER PASSWORD
// Tests MQTT.js over WebSocket, for check_mqtt.py. The other side of each exchange uses TCP.

const assert = require("node:assert/strict");
const { on, once } = require("node:events");
const mqtt = require("mqtt");

const [webUrl, tcpUrl, username, password] = process.argv.slice(2);

// Returns a connected client. Its method `next` returns the topic, payload, QoS and retain flag of a delivery.
async function connect(url, options = {}) {
    const client = mqtt.connect(url, { username, password, reconnectPeriod: 0, ...options });
    const messages = on(client, "message");
    client.next = async () => {
        const [topic, payload, { qos, retain }] = (await messages.next()).value;
        return [topic, payload.toString(), qos, retain];
    };
    const [{ sessionPresent }] = await once(client, "connect");
    return Object.assign(client, { sessionPresent });
}

async function eachQosArrives(sender, receiver, topic) {
    await receiver.subscribeAsync(topic, { qos: 2 });
    for (const qos of [0, 1, 2]) {
        for (const payload of ["short", "long".repeat(50_000)]) {
            await sender.publishAsync(topic, payload, { qos });
            assert.deepEqual(await receiver.next(), [topic, payload, qos, false]);
        }
    }
}

async function retainedMessageArrives(web) {
    await web.publishAsync("room/hall", "warm", { qos: 1, retain: true });
    await web.subscribeAsync("room/+", { qos: 1 });
    assert.deepEqual(await web.next(), ["room/hall", "warm", 1, true]);
}

async function sessionKeepsMessages(tcp) {
    const session = { clientId: "tablet", clean: false };
    const first = await connect(webUrl, session);
    await first.subscribeAsync("jobs", { qos: 1 });
    await first.endAsync();
    await tcp.publishAsync("jobs", "load", { qos: 1 });
    const second = await connect(webUrl, session);
    assert.deepEqual([first.sessionPresent, second.sessionPresent], [false, true]);
    assert.deepEqual(await second.next(), ["jobs", "load", 1, false]);
    await second.endAsync();
}

async function willArrives(tcp) {
    await tcp.subscribeAsync("state", { qos: 1 });
    const page = await connect(webUrl, { will: { topic: "state", payload: "gone", qos: 1 } });
    // A forced end sends no DISCONNECT.
    await page.endAsync(true);
    assert.deepEqual(await tcp.next(), ["state", "gone", 1, false]);
}

async function main() {
    const [web, tcp] = [await connect(webUrl), await connect(tcpUrl)];
    await eachQosArrives(web, tcp, "from/web");
    await eachQosArrives(tcp, web, "to/web");
    await retainedMessageArrives(web);
    await sessionKeepsMessages(tcp);
    await willArrives(tcp);
    await assert.rejects(connect(webUrl, { password: "wrong" }), { code: 5 });
    await Promise.all([web.endAsync(), tcp.endAsync()]);
}

// Node also ends if the server closes all connections while a step still waits.
process.exitCode = 1;
main().then(() => process.exit(0));
