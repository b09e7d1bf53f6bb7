// npm's JetStream client, unmodified, against one server. npm_test.go runs it and reads a line for each step.
"use strict";
const assert = require("node:assert/strict");
const { connect } = require("@nats-io/transport-node");
const { jetstream, jetstreamManager, AckPolicy, ConsumerNotFoundError, DeliverPolicy } = require("@nats-io/jetstream");

const done = (step) => console.log(`done ${step}`);
const all = Array.from({ length: 10 }, (_, i) => `orders.${i % 2}=${i}`);

// take acknowledges and returns the next n messages.
async function take(messages, n) {
  const got = [];
  for await (const m of messages) {
    got.push(`${m.subject}=${m.string()}`);
    m.ack();
    if (got.length === n) break;
  }
  return got;
}

async function streams(js, jsm) {
  await jsm.streams.add({ name: "ORDERS", subjects: ["orders.*"] });
  for (let i = 0; i < 10; i++) {
    const ack = await js.publish(`orders.${i % 2}`, String(i), { msgID: `id${i}`, timeout: 20000 });
    assert.deepEqual([ack.stream, ack.seq, ack.duplicate], ["ORDERS", i + 1, false]);
  }
  assert.equal((await js.publish("orders.0", "0", { msgID: "id0", timeout: 20000 })).duplicate, true);
  assert.equal(await jsm.streams.find("orders.1"), "ORDERS");
  assert.deepEqual(await jsm.streams.names().next(), ["ORDERS"]);
  const info = await jsm.streams.info("ORDERS", { subjects_filter: ">" });
  assert.deepEqual(info.state.subjects, { "orders.0": 5, "orders.1": 5 });
  assert.equal((await jsm.streams.update("ORDERS", { max_age: 3600e9 })).config.max_age, 3600e9);
  const stream = await js.streams.get("ORDERS");
  assert.equal((await stream.getMessage({ seq: 3 })).string(), "2");
  assert.equal((await stream.getMessage({ last_by_subj: "orders.1" })).string(), "9");
  done("streams");
}

async function pull(js, jsm) {
  await jsm.consumers.add("ORDERS", { durable_name: "all", ack_policy: AckPolicy.Explicit });
  const consumer = await js.consumers.get("ORDERS", "all");
  assert.deepEqual(await take(await consumer.fetch({ max_messages: 4, expires: 20000 }), 4), all.slice(0, 4));
  assert.equal((await consumer.next()).string(), "4");
  await jsm.consumers.add("ORDERS", { durable_name: "one", ack_policy: AckPolicy.Explicit, filter_subject: "orders.1" });
  const messages = await (await js.consumers.get("ORDERS", "one")).consume({ max_messages: 3 });
  assert.deepEqual(await take(messages, 5), all.filter((m) => m.startsWith("orders.1")));
  done("pull consumers");
}

async function ordered(js) {
  assert.deepEqual(await take(await (await js.consumers.get("ORDERS")).consume(), 10), all);
  const later = await js.consumers.get("ORDERS", { filter_subjects: "orders.0", deliver_policy: DeliverPolicy.StartSequence, opt_start_seq: 5 });
  assert.deepEqual(await take(await later.consume(), 3), ["orders.0=4", "orders.0=6", "orders.0=8"]);
  done("ordered consumers");
}

async function push(js, jsm) {
  const config = { durable_name: "push", ack_policy: AckPolicy.Explicit, deliver_subject: "to.me", idle_heartbeat: 5e9, flow_control: true };
  await jsm.consumers.add("ORDERS", config);
  assert.deepEqual(await take(await (await js.consumers.getPushConsumer("ORDERS", "push")).consume(), 10), all);
  assert.deepEqual(await take(await (await js.consumers.getPushConsumer("ORDERS")).consume(), 10), all);
  done("push consumers");
}

async function remove(jsm) {
  assert.equal(await jsm.consumers.delete("ORDERS", "all"), true);
  await assert.rejects(jsm.consumers.info("ORDERS", "all"), ConsumerNotFoundError);
  assert.equal((await jsm.streams.purge("ORDERS", { seq: 5 })).purged, 4);
  assert.equal(await jsm.streams.delete("ORDERS"), true);
  assert.equal((await jsm.getAccountInfo()).streams, 0);
  done("delete");
}

async function main() {
  const nc = await connect({ servers: process.argv[2], timeout: 20000 });
  const js = jetstream(nc, { timeout: 20000 });
  const jsm = await jetstreamManager(nc, { timeout: 20000 });
  await streams(js, jsm);
  await pull(js, jsm);
  await ordered(js);
  await push(js, jsm);
  await remove(jsm);
  await nc.drain();
}

main().then(() => process.exit(0), (e) => {
  console.error(e);
  process.exit(1);
});
