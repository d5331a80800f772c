// Mistakes that only JavaScript permits.

import { rejects, throws } from "node:assert";
import { once } from "node:events";
import { isMainThread, parentPort, Worker } from "node:worker_threads";
import { connect } from "twofold";

const cluster = await connect(process.env.TWOFOLD_MGM, { tls: process.env.TWOFOLD_TLS, timeoutMs: 20_000, durability: "memory" });
const numbers = cluster.table("app.numbers");
const lock = numbers.get(1, { lock: "update" });

if (isMainThread) {
  throws(() => numbers.update(1, { set: new Map([["kind", 5]]) }), /plain object/);
  throws(() => numbers.delete(1, new Map([["where", []]])), /plain object/);
  throws(() => numbers.delete(1, { were: [] }), /unknown option/);
  await rejects(connect(process.env.TWOFOLD_MGM, { durability: "tape" }), /must be 'disk' or 'memory'/);
  await rejects(connect(process.env.TWOFOLD_MGM, { durability: "memory", durable: true }), /contradicts/);

  const worker = new Worker(new URL(import.meta.url));
  await once(worker, "message");
  await worker.terminate();
  // This times out unless the worker's transaction has ended with it.
  await cluster.transact((transaction) => transaction.run(lock));
} else {
  const transaction = cluster.begin();
  await transaction.run(lock);
  parentPort.on("message", () => transaction.commit()).postMessage("locked");
}
