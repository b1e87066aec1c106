/**
 * Keeps the reads of views from occupying all six connections that a browser opens to a host. Without a majority, many
 * reads wait for seconds. The heartbeat would queue behind them, and the page would report a member that hangs.
 */

/** This leaves a connection each for the heartbeat, the poll of the cluster, and a watch. */
export const READS_MAX = 3;

let running = 0;

/** Starts the reads that wait for a turn, the oldest first. */
const waiting: (() => void)[] = [];

/** Ends the load that is beginning. It is set only during `beginLoad`. */
let currentStop: AbortSignal | undefined;

/** Calls `load`. The requests that it sends before its first `await` take turns, and `stop` cancels them. */
export function beginLoad<T>(load: (stop: AbortSignal) => T, stop: AbortSignal): T {
  const outer = currentStop;
  currentStop = stop;
  try {
    return load(stop);
  } finally {
    currentStop = outer;
  }
}

/** Calls `send`: in its turn during `beginLoad`, and otherwise at once, because actions must not wait. */
export async function inTurn<T>(send: (stop?: AbortSignal) => Promise<T>): Promise<T> {
  const stop = currentStop;
  if (stop === undefined) {
    return send();
  }
  if (running < READS_MAX) {
    running += 1;
  } else {
    await new Promise<void>((start) => waiting.push(start));
  }
  try {
    stop.throwIfAborted();
    return await send(stop);
  } finally {
    const next = waiting.shift();
    if (next) {
      next();
    } else {
      running -= 1;
    }
  }
}
