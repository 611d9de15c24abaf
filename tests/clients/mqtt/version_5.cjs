// Usage: node version_5.cjs WEBSOCKET_URL TCP_URL USER PASSWORD
// Tests MQTT 5 with MQTT.js, for version_5.py. That provides the NATS service `upper`, and forbids the topic `secret`.

const assert = require("node:assert/strict");
const { on, once } = require("node:events");
const mqtt = require("mqtt");

const [webUrl, tcpUrl, username, password] = process.argv.slice(2);
const NOT_AUTHORIZED = 0x87;
const TAKEN_OVER = 0x8e;

// Returns a connected client. Its method `next` returns the topic, payload and properties of a delivery.
async function connect(url, options = {}) {
    const client = mqtt.connect(url, { protocolVersion: 5, username, password, reconnectPeriod: 0, ...options });
    const messages = on(client, "message");
    client.next = async () => {
        const [topic, payload, { properties = {} }] = (await messages.next()).value;
        // The user properties of MQTT.js have no prototype, which a strict comparison would notice.
        if (properties.userProperties) properties.userProperties = { ...properties.userProperties };
        return [topic, payload.toString(), properties];
    };
    await once(client, "connect");
    return client;
}

async function propertiesArrive(sender, receiver, topic) {
    await receiver.subscribeAsync(topic, { qos: 2, properties: { subscriptionIdentifier: 300 } });
    const properties = {
        payloadFormatIndicator: true,
        contentType: "text/plain",
        responseTopic: "answers/1",
        correlationData: Buffer.from([0, 255]),
        userProperties: { room: "hall", tag: ["1", "2"] },
    };
    for (const qos of [0, 1, 2]) {
        await sender.publishAsync(topic, "on", { qos, properties: { ...properties } });
        assert.deepEqual(await receiver.next(), [topic, "on", { ...properties, subscriptionIdentifier: 300 }]);
    }
}

async function serviceAnswers(web) {
    await web.subscribeAsync("answers/web", { qos: 1 });
    for (const qos of [0, 1, 2]) {
        const correlationData = Buffer.from([qos]);
        await web.publishAsync("upper", "hello", { qos, properties: { responseTopic: "answers/web", correlationData } });
        assert.deepEqual(await web.next(), ["answers/web", "HELLO", { correlationData }]);
    }
}

async function reasonCodesNameTheCause() {
    await assert.rejects(connect(webUrl, { password: "wrong" }), { code: NOT_AUTHORIZED });
    const first = await connect(webUrl, { clientId: "tablet" });
    for (const qos of [1, 2]) {
        await assert.rejects(first.publishAsync("secret", "", { qos }), { code: NOT_AUTHORIZED });
    }
    const [[{ reasonCode }], second] = await Promise.all([
        once(first, "disconnect"),
        connect(tcpUrl, { clientId: "tablet" }),
    ]);
    assert.equal(reasonCode, TAKEN_OVER);
    await second.endAsync();
}

async function main() {
    // This client replaces each repeated topic by an alias.
    const web = await connect(webUrl, { autoAssignTopicAlias: true });
    const tcp = await connect(tcpUrl);
    await propertiesArrive(web, tcp, "from/web");
    await propertiesArrive(tcp, web, "to/web");
    await serviceAnswers(web);
    await reasonCodesNameTheCause();
    await Promise.all([web.endAsync(), tcp.endAsync()]);
}

// Node also ends if the server closes all connections while a step still waits.
process.exitCode = 1;
main().then(() => process.exit(0));
