import { checkObject, checkOptions } from "./errors";
import { Command, Kind, own, type Reply, Request, Role, type Term } from "./packed";

/** Reads return BIGINT as `bigint`, and decimals, dates, times and JSON as SQL's text. TIMESTAMP also accepts a `Date`. */
export type Value = number | bigint | boolean | string | Uint8Array | Date | null;
/** A value, or an array in the order of the primary key. */
export type Key = Value | readonly Value[];
export type Row = Record<string, Value>;
/** Values for some columns of `R`. A column that is `undefined` counts as omitted. */
export type Values<R> = { readonly [Column in keyof R]?: Value };
export type Comparison = "=" | "!=" | "<" | "<=" | ">" | ">=";
export type Condition = readonly [column: string, comparison: Comparison, value: Value];

export interface ReadOptions {
  /** A lock needs a transaction. */
  lock?: "share" | "update";
}

export interface Change<R> {
  set?: Values<R>;
  add?: Values<R>;
  where?: readonly Condition[];
  /** Whether the result is the new row. */
  returning?: boolean;
}

/** An operation on one row. It does nothing until a cluster or transaction runs it. */
export interface Operation<R = Row> {
  readonly table: Table<R>;
  /** @internal */
  readonly kind: Kind;
  /** @internal */
  readonly key: Key;
  /** @internal */
  readonly terms: readonly Term[];
}

const COMPARISONS: readonly Comparison[] = ["=", "!=", "<", "<=", ">", ">="];

function assignments(role: Role, values: object = {}): Term[] {
  checkObject(values);
  return Object.entries(values).filter(([, value]) => value !== undefined).map(([name, value]) => [name, role, value]);
}

/** @internal */
export function conditions(where: readonly Condition[] = []): Term[] {
  return where.map(([column, comparison, value]) => {
    const position = COMPARISONS.indexOf(comparison);
    if (position < 0) throw new TypeError(`a condition is a column, one of ${COMPARISONS.join(" ")}, and a value`);
    return [column, Role.FirstComparison + position, value];
  });
}

function readKind(options: ReadOptions): Kind {
  checkOptions(options, ["lock"]);
  const position = [undefined, "share", "update"].indexOf(options.lock);
  if (position < 0) throw new TypeError(`lock must be 'share' or 'update', not '${options.lock}'`);
  return Kind.Read + position;
}

/** Builds operations on rows of type `R`. */
export class Table<R = Row> {
  /** The SQL type of each column that reads return. */
  readonly columns: { readonly [Column in keyof R]: string };
  /** @internal */
  readonly handle: number;
  private readonly names: string[];
  /** Rows are copies of it. They share its shape, and a column named `__proto__` stays a property. */
  private readonly blank: Record<string, unknown>;

  /** @internal */
  constructor(cluster: number, name: string, columns: readonly string[]) {
    const request = new Request(Command.OpenTable, cluster);
    const reply = request.text(name).list(columns, request.text).call();
    const types = Array.from({ length: reply.count() }, () => [reply.text(), reply.text()]);
    this.columns = Object.fromEntries(types);
    this.names = types.map(([column]) => column);
    this.blank = Object.fromEntries(this.names.map((column) => [column, null]));
    this.handle = reply.handle();
    own(this, this.handle);
  }

  /** Reads a row, or null. */
  get(key: Key, options?: ReadOptions): Operation<R> {
    return { table: this, kind: options ? readKind(options) : Kind.Read, key, terms: [] };
  }

  /** Inserts a row that must not exist. */
  insert(row: Values<R>): Operation<R> {
    return { table: this, kind: Kind.Insert, key: [], terms: assignments(Role.Set, row) };
  }

  /** Inserts or replaces a row. */
  put(row: Values<R>): Operation<R> {
    return { ...this.insert(row), kind: Kind.Put };
  }

  /** Changes a row that must exist and meet the conditions. */
  update(key: Key, change: Change<R>): Operation<R> {
    checkOptions(change, ["set", "add", "where", "returning"]);
    const terms = [...assignments(Role.Set, change.set), ...assignments(Role.Add, change.add), ...conditions(change.where)];
    return { table: this, kind: change.returning ? Kind.UpdateReturning : Kind.Update, key, terms };
  }

  /** Deletes a row that must exist and meet the conditions. */
  delete(key: Key, options: { where?: readonly Condition[] } = {}): Operation<R> {
    checkOptions(options, ["where"]);
    return { table: this, kind: Kind.Delete, key, terms: conditions(options.where) };
  }

  /** @internal */
  read(reply: Reply): R {
    const row = { ...this.blank };
    for (const name of this.names) row[name] = reply.value();
    return row as R;
  }
}
