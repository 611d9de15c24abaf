// Worker with nats.js for scripts/failover, which describes its roles and its output.

const { setTimeout: sleep } = require("node:timers/promises");
const { jetstream } = require("@nats-io/jetstream");
const { Kvm } = require("@nats-io/kv");
const { connect } = require("@nats-io/transport-node");

const INTERVAL_MILLIS = 50;
// Notifications of a consumer that report no error.
const ROUTINE = ["next", "heartbeat", "discard", "debug", "flow_control", "reset", "ordered_consumer_recreated"];

function work(role, job) {
  console.log(role, job.string());
  job.ack();
}

// Handles the items of an iterator that must not end.
async function follow(role, items, handle) {
  try {
    for await (const item of items) handle(item);
    console.log(role, "error the iterator has ended");
  } catch (error) {
    console.log(role, `error ${error}`);
  }
}

async function consume(role, consumer, handle) {
  const messages = await consumer.consume();
  follow(role, messages, handle);
  follow(role, messages.status(), ({ type }) => ROUTINE.includes(type) || console.log(role, "error", type));
}

// Calls a function for ever, and prints its errors.
async function repeat(role, call) {
  for (let number = 1; ; number++) {
    await call(number).catch((error) => console.log(role, `error ${error}`));
    await sleep(INTERVAL_MILLIS);
  }
}

async function main() {
  const connection = await connect({ servers: process.argv.slice(2), noRandomize: true });
  follow("connection", connection.status(), ({ type, error }) => {
    if (type === "disconnect") console.log("connection down");
    if (type === "reconnect") console.log("connection up");
    if (type === "error") console.log(`connection error ${error}`);
  });
  const js = jetstream(connection);
  const bucket = await new Kvm(connection).open("KEYS");

  await consume("consume", await js.consumers.get("JOBS", "js-consume"), (job) => work("consume", job));

  const fetched = await js.consumers.get("JOBS", "js-fetch");
  repeat("fetch", async () => {
    for await (const job of await fetched.fetch({ max_messages: 10 })) work("fetch", job);
  });

  await consume("ordered", await js.consumers.get("KV_KEYS"), (message) => console.log("ordered", message.string()));

  follow("watch", await bucket.watch(), (entry) => console.log("watch", entry.string()));

  repeat("get", async (number) => {
    console.log((await bucket.get("0")) ? `get ${number}` : "get error the key is missing");
  });
  repeat("publish", async (number) => {
    await js.publish("RESULTS");
    console.log(`publish ${number}`);
  });
}

main();
