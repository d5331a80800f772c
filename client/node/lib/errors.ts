export class TwofoldError extends Error {
  /**
   * @param code The number in TF-nnnn.
   * @param operation The position of the operation at fault.
   * @param token Names a commit whose outcome is unknown.
   */
  constructor(message: string, readonly code: number, readonly operation?: number, readonly token?: Uint8Array) {
    super(message);
    this.name = new.target.name;
  }
}

/** Nothing was applied, and a retry may succeed. */
export class RetryableError extends TwofoldError {}

/** Nothing was applied, and a retry would fail too. */
export class FailedError extends TwofoldError {}

/** The write may have been applied. Pass `token` to `Cluster.status`. */
export class UnknownOutcomeError extends TwofoldError {}

/**
 * Refuses a Map, a promise and the like, which would pass for an empty object.
 * @internal
 */
export function checkObject(value: unknown): void {
  const type = Object.prototype.toString.call(value);
  if (type !== "[object Object]") throw new TypeError(`expected a plain object, not ${type}`);
}

/**
 * Refuses misspelled options. Ignoring one could drop the condition of a write.
 * @internal
 */
export function checkOptions(options: object, known: readonly string[]): void {
  checkObject(options);
  for (const name in options) {
    if (!known.includes(name)) throw new TypeError(`unknown option '${name}'; expected ${known.join(", ")}`);
  }
}
