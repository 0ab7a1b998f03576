import type { Transport } from "@connectrpc/connect";

export { Code, ConnectError, createClient } from "@connectrpc/connect";

/** Without either option, `connect` uses the current remote of the `covey` command. */
export interface ConnectOptions {
  /** A remote of the `covey` command. "local" is the local socket. */
  remote?: string;
  /**
   * A token from `covey config trust add`. `connect` makes the cluster that issued it trust this user's client
   * certificate. The token can be passed again afterwards. A refused token gives `Code.PermissionDenied`.
   */
  token?: string;
}

/**
 * Opens a transport for `createClient`. It moves to another member when its member is lost, and repeats unary calls
 * there. A stream ends with `Code.Unavailable`. An idle transport does not keep the process alive.
 */
export function connect(options?: ConnectOptions): Promise<Transport>;
