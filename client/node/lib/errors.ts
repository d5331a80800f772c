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
 * Refuses misspelled options. Ignoring one could drop the condition of a write.
 * @internal
 */
export function checkOptions(options: object, known: readonly string[]): void {
  if (typeof options !== "object") throw new TypeError(`the options must be an object, not a ${typeof options}`);
  for (const name in options) {
    if (!known.includes(name)) throw new TypeError(`unknown option '${name}'; expected ${known.join(", ")}`);
  }
}
