// Batched reads from Node.js. See compare.py for the arguments and the output.

import { createInterface } from "node:readline";
import { Redis } from "ioredis";
import mysql from "mysql2/promise";
import { connect } from "twofold";

const [port, rows, batch] = process.argv.slice(3).map(Number);

/**
 * Each returns a function that reads rows, and reports whether it found all.
 * @type {Record<string, () => Promise<(keys: number[]) => Promise<boolean>>>}
 */
const SYSTEMS = {
  async twofold() {
    const cluster = await connect(`127.0.0.1:${port}`);
    const users = cluster.table("bindings.users");
    return async (keys) => (await cluster.getMany(users, keys)).every((row) => row?.name);
  },
  async redis() {
    const redis = new Redis(port, "127.0.0.1");
    return async (keys) => {
      const pipeline = redis.pipeline();
      for (const key of keys) pipeline.hmget(`user:${key}`, "name", "email", "balance", "visits");
      return (await pipeline.exec())?.every(([, fields]) => Array.isArray(fields) && fields[0]) ?? false;
    };
  },
  async mysql() {
    const connection = await mysql.createConnection({ host: "127.0.0.1", port, user: "root" });
    return async (keys) => {
      const [found] = await connection.query(`SELECT * FROM bindings.users WHERE id IN (${keys.join()})`);
      return Array.isArray(found) && (found.length === batch || found.length === new Set(keys).size);
    };
  },
};

const read = await SYSTEMS[process.argv[2]]();
const slots = Array.from({ length: batch });
for await (const line of createInterface({ input: process.stdin })) {
  const start = performance.now();
  let count = 0;
  for (; performance.now() - start < 1000 * Number(line); count += batch) {
    if (!(await read(slots.map(() => Math.floor(Math.random() * rows))))) throw new Error("a row is missing");
  }
  console.log(String((1000 * count) / (performance.now() - start)));
}
process.exit();
