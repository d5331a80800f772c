// Runs the commands of scenarios.py with the Node.js binding.

import { randomInt } from "node:crypto";
import { createInterface } from "node:readline";
import { connect, TwofoldError } from "twofold";

const PARSERS = {
  n: () => null,
  i: (text) => (Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text)),
  f: Number,
  s: String,
  d: String,
  b: (hex) => Buffer.from(hex, "hex"),
  Z: (at) => new Date(at / 1000),
  "?": () => ({}),
};
let words, cluster, table, transaction;

const word = () => words.next().value;
const many = (item) => Array.from({ length: Number(word()) }, () => item());
const value = (text = word()) => PARSERS[text[0]](text.slice(2));

function showValue([column, found]) {
  if (found === null) return "n:";
  if (Buffer.isBuffer(found)) return `b:${found.toString("hex")}`;
  const type = table.columns[column];
  if (typeof found === "string") return `${type.startsWith("decimal") ? "d" : "s"}:${found}`;
  if ((typeof found === "bigint") !== type.startsWith("bigint")) throw new Error(`${type} is a ${typeof found}`);
  return `${/float|double/.test(type) ? "f" : "i"}:${found}`;
}

function show(result) {
  if (result instanceof TwofoldError) {
    return `!${result.name.replace("Error", "")} ${result.code} ${result.token?.toString("hex") ?? ""} ${result.message}`;
  }
  return result instanceof Object ? Object.entries(result).map(showValue).join("|") : (result ?? "-");
}

function terms() {
  const change = { set: {}, add: {}, where: [] };
  for (const [column, role, operand] of many(() => [word(), word(), value()])) {
    if (role in change) change[role][column] = operand;
    else change.where.push([column, role, operand]);
  }
  return change;
}

function operation() {
  const [kind, key, change] = [word(), many(value), terms()];
  if (kind === "insert" || kind === "put") return table[kind](change.set);
  if (kind.startsWith("update")) return table.update(key, { ...change, returning: kind !== "update" });
  if (kind === "delete") return table.delete(key, { where: change.where });
  return table.get(key, { lock: kind.split("_for_")[1] });
}

async function transfers(first) {
  const ledger = cluster.table("app.ledger");
  let [id, attempts] = [first, 0];
  for (; !(await cluster.run(ledger.get(-1))); id++) {
    await cluster.transact(async (open) => {
      attempts++;
      const source = randomInt(40);
      const target = (source + randomInt(1, 40)) % 40;
      for (const [account, amount] of [[source, -1n], [target, 1n]]) {
        const { balance } = await open.run(table.get(account, { lock: "update" }));
        await open.run(table.update(account, { set: { balance: balance + amount } }));
      }
      await open.run(ledger.insert({ id, source, target }));
    });
  }
  return `${id - first} ${attempts}`;
}

const COMMANDS = {
  connect: async () => {
    cluster = await connect(word(), { tls: word(), timeoutMs: Number(word()), skipTriggers: word() === "1" });
  },
  table: () => void (table = cluster.table(word(), many(word))),
  batch: () => cluster.batch(many(operation)),
  batch_settled: () => cluster.batchSettled(many(operation)),
  atomic: () => cluster.atomic(many(operation)),
  begin: () => void (transaction = cluster.begin({ serializable: word() === "1" })),
  execute: () => transaction.batch(many(operation)),
  commit: () => transaction.commit(),
  rollback: () => transaction.rollback(),
  transact: (operations = many(operation)) =>
    cluster.transact(async (open) => {
      for (const each of operations) await open.run(each);
    }),
  async scan() {
    const range = { index: word(), prefix: many(value), start: value() ?? undefined, end: value() ?? undefined };
    Object.assign(range, { descending: word() === "1", limit: Number(word()) || undefined, where: terms().where });
    const rows = [];
    for await (const row of cluster.scan(table, range)) rows.push(row);
    return rows;
  },
  concurrent: () => Promise.all(Array.from({ length: Number(word()) }, (_, key) => cluster.run(table.get(key)))),
  transfers: () => Promise.all(many(word).map(Number).map(transfers)),
  status: async () => [await cluster.status(Buffer.from(word(), "hex"))],
  close: () => cluster.close(),
};

for await (const line of createInterface({ input: process.stdin })) {
  words = line.split("\t").values();
  try {
    console.log(((await COMMANDS[word()]()) ?? []).map(show).join("\t"));
  } catch (error) {
    if (!(error instanceof TwofoldError)) throw error;
    console.log(show(error));
  }
}
