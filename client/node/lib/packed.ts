// The requests and replies of client/bindings/src/packed.rs.

import { FailedError, RetryableError, type TwofoldError, UnknownOutcomeError } from "./errors";

const addon: {
  call(request: Buffer): Buffer;
  unsent(): unknown;
  enqueue(unsent: unknown, request: Buffer): Promise<Buffer>;
  send(unsent: unknown): void;
  own(handle: number): unknown;
} = require("./twofold.node");

export const enum Command { Connect, Close, Release, OpenTable, Execute, Begin, Rollback, Retry, OpenScan, ReadScan, Status }
export const enum Mode { Independent, Atomic, Statement, Commit }
export const enum Kind { Read, ReadForShare, ReadForUpdate, Insert, Put, Update, UpdateReturning, Delete }
export const enum Role { Set, Add, FirstComparison }
export const enum Outcome { Done, Row, Error }
const enum Tag { Null, Int, UInt, Float, Text, Bytes, Decimal, Date, DateTime, Timestamp }

export type Term = readonly [column: string, role: number, value: unknown];

const WORD = 2 ** 32;

const unsent = addon.unsent();
let isSendDue = false;
// Captured now, so that a test's fake timers do not hold requests back.
const afterIteration = setImmediate;

function send(): void {
  isSendDue = false;
  addon.send(unsent);
}

function badValue(reason: string): FailedError {
  return new FailedError(`TF-1008: ${reason}`, 1008);
}

export class Request {
  private buffer = Buffer.allocUnsafe(256);
  private length = 0;

  constructor(command: Command, handle: number) {
    this.byte(command).integer(handle);
  }

  /** Appends room for this many bytes, and returns its position. It can replace the buffer. */
  private extend(bytes: number): number {
    const start = this.length;
    this.length += bytes;
    if (this.length > this.buffer.length) {
      const larger = Buffer.allocUnsafe(Math.max(this.length, 4 * this.buffer.length));
      this.buffer.copy(larger, 0, 0, start);
      this.buffer = larger;
    }
    return start;
  }

  byte(value: number): this {
    const at = this.extend(1);
    this.buffer[at] = value;
    return this;
  }

  count(value: number): this {
    const at = this.extend(4);
    this.buffer.writeUInt32LE(value, at);
    return this;
  }

  /** A safe integer, in 64 bits. */
  integer(value: number): this {
    return this.count(value >>> 0).count(Math.floor(value / WORD) >>> 0);
  }

  bigint(value: bigint): this {
    const at = this.extend(8);
    this.buffer.writeBigUInt64LE(BigInt.asUintN(64, value), at);
    return this;
  }

  text(value: string): this {
    if (typeof value !== "string") throw new TypeError(`expected a string, not ${typeof value}`);
    if (!value.isWellFormed()) throw badValue("a string is not valid Unicode");
    const size = Buffer.byteLength(value);
    const at = this.count(size).extend(size);
    this.buffer.write(value, at);
    return this;
  }

  bytes(value: Uint8Array): this {
    const at = this.count(value.length).extend(value.length);
    this.buffer.set(value, at);
    return this;
  }

  list<T>(items: readonly T[], write: (this: this, item: T) => unknown): this {
    if (!Array.isArray(items)) throw new TypeError(`expected an array, not ${typeof items}`);
    this.count(items.length);
    for (const item of items) write.call(this, item);
    return this;
  }

  optional<T>(item: T | undefined, write: (this: this, item: T) => unknown): this {
    return this.list(item === undefined ? [] : [item], write);
  }

  key(key: unknown): this {
    return Array.isArray(key) ? this.list(key, this.value) : this.count(1).value(key);
  }

  term([column, role, value]: Term): this {
    return this.text(column).byte(role).value(value);
  }

  value(value: unknown): this {
    switch (typeof value) {
      case "number": {
        if (Number.isSafeInteger(value)) return this.byte(Tag.Int).integer(value);
        const at = this.byte(Tag.Float).extend(8);
        this.buffer.writeDoubleLE(value, at);
        return this;
      }
      case "string":
        return this.byte(Tag.Text).text(value);
      case "boolean":
        return this.byte(Tag.Int).integer(Number(value));
      case "bigint":
        if (BigInt.asIntN(64, value) === value) return this.byte(Tag.Int).bigint(value);
        if (BigInt.asUintN(64, value) === value) return this.byte(Tag.UInt).bigint(value);
        return this.byte(Tag.Decimal).text(value.toString());
    }
    if (value === null) return this.byte(Tag.Null);
    if (value instanceof Uint8Array) return this.byte(Tag.Bytes).bytes(value);
    if (value instanceof Date) {
      if (Number.isNaN(value.getTime())) throw badValue("the date is invalid");
      return this.byte(Tag.Timestamp).bigint(BigInt(value.getTime()) * 1000n);
    }
    throw badValue(`a value of type ${typeof value} is not a SQL value; pass NULL as null, and JSON as a string`);
  }

  /** Only for commands that need no network. */
  call(): Reply {
    return new Reply(addon.call(this.buffer.subarray(0, this.length)));
  }

  async start(): Promise<Reply> {
    if (!isSendDue) afterIteration(send);
    isSendDue = true;
    return new Reply(await addon.enqueue(unsent, this.buffer.subarray(0, this.length)));
  }
}

export class Reply {
  private position = 0;
  private readonly view: DataView;

  /** Throws the request's error. */
  constructor(private readonly buffer: Buffer) {
    this.view = new DataView(buffer.buffer, buffer.byteOffset, buffer.length);
    if (this.byte() === Outcome.Error) throw this.error();
  }

  private skip(bytes: number): number {
    return (this.position += bytes) - bytes;
  }

  byte(): number {
    return this.buffer[this.position++];
  }

  count(): number {
    return this.view.getUint32(this.skip(4), true);
  }

  handle(): number {
    return this.count() + this.count() * WORD;
  }

  text(): string {
    return this.buffer.toString(undefined, this.skip(this.count()), this.position);
  }

  /** A copy, so that one value does not keep the whole reply alive. */
  private bytes(): Buffer {
    return Buffer.from(this.buffer.subarray(this.skip(this.count()), this.position));
  }

  value(): unknown {
    switch (this.byte()) {
      case Tag.Null:
        return null;
      case Tag.Int:
        return this.view.getBigInt64(this.skip(8), true);
      case Tag.UInt:
        return this.view.getBigUint64(this.skip(8), true);
      case Tag.Float:
        return this.view.getFloat64(this.skip(8), true);
      case Tag.Bytes:
        return this.bytes();
      default:
        return this.text();
    }
  }

  error(): TwofoldError {
    const type = [RetryableError, FailedError, UnknownOutcomeError][this.byte()];
    const [code, message, operation, token] = [this.count(), this.text(), this.count(), this.bytes()];
    return new type(message, code, operation === WORD - 1 ? undefined : operation, token.length ? token : undefined);
  }
}

export function release(handle: number): void {
  new Request(Command.Release, handle).call();
}

const OWNERS = new WeakMap<object, unknown>();

/** Releases a handle when its object is garbage-collected. Unlike a FinalizationRegistry, this also works when a worker ends. */
export function own(object: object, handle: number): void {
  OWNERS.set(object, addon.own(handle));
}
