/// <reference lib="esnext.disposable" preserve="true" />

import { checkOptions, RetryableError, TwofoldError } from "./errors";
import { Command, Mode, Outcome, own, release, Request } from "./packed";
import { type Condition, conditions, type Key, type Operation, type ReadOptions, type Row, Table, type Value } from "./table";

export { FailedError, RetryableError, TwofoldError, UnknownOutcomeError } from "./errors";
export type { Change, Comparison, Condition, Key, Operation, ReadOptions, Row, Table, Value, Values } from "./table";

export interface Options {
  /** The directory of the client's certificate. */
  tls?: string;
  /** The file with the cluster's secret. */
  secretFile?: string;
  zone?: string;
  /** How long to wait for the cluster; 10 s by default. */
  connectTimeoutMs?: number;
  /** How long a request is retried; 5 s by default. */
  timeoutMs?: number;
  /** When commits are acknowledged. Without it the tables and the cluster decide, and their default is "disk". */
  durability?: "disk" | "memory";
  /** `true` means `durability: "disk"`, and `false` makes no choice. */
  durable?: boolean;
  /** Lets writes to tables with triggers succeed without firing them. */
  skipTriggers?: boolean;
}

export interface TransactionOptions {
  /** The default is READ COMMITTED. */
  serializable?: boolean;
}

export interface Range {
  /** An ordered index, such as "PRIMARY". Without one, rows come in no particular order. */
  index?: string;
  /** The values of its leading columns. */
  prefix?: Key;
  /** The inclusive lower bound of the next column. */
  start?: Value;
  /** Its exclusive upper bound. */
  end?: Value;
  descending?: boolean;
  where?: readonly Condition[];
  limit?: number;
}

type Operations = readonly Operation<unknown>[];
/** The row of each operation, or null if it has none. */
export type Results<T, Failure = never> = {
  -readonly [At in keyof T]: (T[At] extends Operation<infer R> ? R : never) | null | Failure;
};

const STATUSES = ["committed", "aborted", "pending", "forgotten"] as const;
export type Status = (typeof STATUSES)[number];

function wholeNumber(name: string, value: number | undefined, least: number): number | undefined {
  if (value === undefined || (Number.isSafeInteger(value) && value >= least)) return value;
  throw new RangeError(`${name} must be an integer of at least ${least}, not ${value}`);
}

function durabilityNumber({ durability, durable }: Options): number {
  const number = [undefined, "disk", "memory"].indexOf(durability);
  if (number < 0) throw new RangeError(`durability must be 'disk' or 'memory', not '${durability}'`);
  if (durable && durability === "memory") throw new RangeError("durable: true contradicts durability: 'memory'");
  return durable ? 1 : number;
}

async function execute<T extends Operations, Failure = never>(handle: number, mode: Mode, operations: T, keepsErrors = false) {
  // The caller may change its array before the reply comes.
  const tables: Table<unknown>[] = [];
  const request = new Request(Command.Execute, handle).byte(mode);
  request.list(operations, ({ table, kind, key, terms }) => {
    if (!(table instanceof Table)) throw new TypeError("expected an operation of a table");
    request.integer(table.handle).byte(kind).key(key).list(terms, request.term);
    tables.push(table);
  });
  const reply = await request.start();
  reply.count();
  return tables.map((table) => {
    const outcome = reply.byte();
    if (outcome !== Outcome.Error) return outcome === Outcome.Row ? table.read(reply) : null;
    if (keepsErrors) return reply.error();
    throw reply.error();
  }) as Results<T, Failure>;
}

class Executor {
  /** @internal */
  readonly handle: number;
  readonly #mode: Mode;

  /** @internal */
  constructor(handle: number, mode: Mode) {
    this.handle = handle;
    this.#mode = mode;
    own(this, handle);
  }

  /** Runs one operation, and returns its row if it has one. */
  async run<R>(operation: Operation<R>): Promise<R | null> {
    return (await this.batch([operation]))[0];
  }

  /** Runs operations in one request. On a cluster each is its own transaction, and the first error is thrown. */
  batch<const T extends Operations>(operations: T): Promise<Results<T>> {
    return execute(this.handle, this.#mode, operations);
  }

  /** A batch of reads. */
  async getMany<R>(table: Table<R>, keys: readonly Key[], options?: ReadOptions): Promise<(R | null)[]> {
    return this.batch(keys.map((key) => table.get(key, options)));
  }
}

class Transaction extends Executor {
  /** @internal */
  hasEnded = false;

  async commit(): Promise<void> {
    this.hasEnded = true;
    await execute(this.handle, Mode.Commit, []);
  }

  /** Rolls back, unless the transaction has ended. */
  async rollback(): Promise<void> {
    if (this.hasEnded) return;
    this.hasEnded = true;
    await new Request(Command.Rollback, this.handle).start();
  }

  /** Rolls back in the background, unless the transaction has ended. */
  [Symbol.dispose](): void {
    this.hasEnded = true;
    release(this.handle);
  }
}

/** A connection. It keeps the process alive only while requests are in flight. */
class Cluster extends Executor {
  /** Opens `database.table`. Reads return these columns, or those of SELECT *. */
  table<R = Row>(name: string, columns: readonly string[] = []): Table<R> {
    return new Table(this.handle, name, columns);
  }

  /** Like `batch`, but an operation that fails has its error in the array. */
  batchSettled<const T extends Operations>(operations: T): Promise<Results<T, TwofoldError>> {
    return execute<T, TwofoldError>(this.handle, Mode.Independent, operations, true);
  }

  /** Runs all operations or none, in one round trip. */
  atomic<const T extends Operations>(operations: T): Promise<Results<T>> {
    return execute(this.handle, Mode.Atomic, operations);
  }

  /** Yields committed rows, and fetches them as they are needed. */
  async *scan<R>(table: Table<R>, range: Range = {}): AsyncGenerator<R, void> {
    checkOptions(range, ["index", "prefix", "start", "end", "descending", "where", "limit"]);
    const { index = "", prefix = [], start, end, descending, where, limit } = range;
    const request = new Request(Command.OpenScan, table.handle).text(index).key(prefix);
    request.optional(start, request.value).optional(end, request.value).byte(descending ? 1 : 0);
    request.list(conditions(where), request.term).optional(wholeNumber("limit", limit, 0), request.integer);
    const scan = { handle: request.call().handle() };
    own(scan, scan.handle);
    try {
      for (;;) {
        const reply = await new Request(Command.ReadScan, scan.handle).start();
        const count = reply.count();
        if (count === 0) return;
        for (let row = 0; row < count; row++) {
          reply.byte();
          yield table.read(reply);
        }
      }
    } finally {
      release(scan.handle);
    }
  }

  begin(options: TransactionOptions = {}): Transaction {
    checkOptions(options, ["serializable"]);
    const reply = new Request(Command.Begin, this.handle).byte(options.serializable ? 1 : 0).call();
    return new Transaction(reply.handle(), Mode.Statement);
  }

  /** Calls `body` and commits. After a `RetryableError`, it repeats both until the connection's timeout. */
  async transact<T>(body: (transaction: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T> {
    for (let next = this.begin(options); ; ) {
      using transaction = next;
      try {
        const result = await body(transaction);
        if (!transaction.hasEnded) await transaction.commit();
        return result;
      } catch (error) {
        if (!(error instanceof RetryableError)) throw error;
        const handle = (await new Request(Command.Retry, transaction.handle).start()).handle();
        if (handle === 0) throw error;
        next = new Transaction(handle, Mode.Statement);
      }
    }
  }

  /** The outcome of the commit that an `UnknownOutcomeError` names. */
  async status(token: Uint8Array): Promise<Status> {
    return STATUSES[(await new Request(Command.Status, this.handle).bytes(token).start()).byte()];
  }

  /** Waits for the requests in flight, rolls back open transactions, and disconnects. */
  async close(): Promise<void> {
    await new Request(Command.Close, this.handle).start();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

export type { Cluster, Transaction };

/** Connects to management nodes: `host` or `host:port`, separated by commas. */
export async function connect(addresses: string, options: Options = {}): Promise<Cluster> {
  const known = ["tls", "secretFile", "zone", "connectTimeoutMs", "timeoutMs", "durability", "durable", "skipTriggers"];
  checkOptions(options, known);
  const request = new Request(Command.Connect, 0).text(addresses);
  request.text(options.tls ?? "").text(options.secretFile ?? "").text(options.zone ?? "");
  request.count(wholeNumber("connectTimeoutMs", options.connectTimeoutMs, 1) ?? 0);
  request.count(wholeNumber("timeoutMs", options.timeoutMs, 1) ?? 0).byte(durabilityNumber(options));
  request.byte(options.skipTriggers === true ? 1 : 0);
  return new Cluster((await request.start()).handle(), Mode.Independent);
}
