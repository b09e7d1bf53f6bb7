// The NATS client of npm, as it is, logs in over TLS by each method, and again at another broker. It is run by npm_test.go,
// which kills the only broker that this program was given when it prints "restart".
"use strict";
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout: pause } = require("node:timers/promises");
const { connect, nkeyAuthenticator } = require("nats");

const given = JSON.parse(process.env.LOGINS);
const tls = { caFile: given.ca };
const logins = {
  password: { user: "password", pass: given.password },
  token: { token: given.token },
  nkey: { authenticator: nkeyAuthenticator(Buffer.from(given.seed)) },
  certificate: { tls: { ...tls, certFile: given.cert, keyFile: given.key } },
};
const common = { servers: given.server, tls, reconnectTimeWait: 50, reconnectJitterTLS: 1, maxReconnectAttempts: -1, timeout: 60000 };

async function open(method) {
  const nc = await connect({ ...common, ...logins[method] });
  const received = new Set();
  nc.subscribe("orders", { callback: (err, m) => err || received.add(m.string()) });
  return { method, nc, received };
}

// echo publishes until the subscription has received the record, which may be lost during the failover.
async function echo({ method, nc, received }, when) {
  const text = `${when} by ${method}`;
  while (!received.has(text)) {
    nc.publish("orders", text);
    await pause(100);
  }
}

async function main() {
  for (const wrong of [{}, { token: "wrong" }]) {
    await assert.rejects(connect({ ...common, ...wrong }), { code: "AUTHORIZATION_VIOLATION" });
  }
  console.log("done refusal");
  const clients = await Promise.all(Object.keys(logins).map(open));
  await Promise.all(clients.map((c) => echo(c, "before")));
  console.log("done login");
  console.log("restart");
  await once(process.stdin, "data");
  await Promise.all(clients.map((c) => echo(c, "after")));
  console.log("done failover");
  await Promise.all(clients.map((c) => c.nc.close()));
}

main().then(
  () => process.exit(0),
  (err) => {
    console.error(err);
    process.exit(1);
  },
);
