/** Hooks that load what a view shows, and the note that says when that is missing or stale. */
import { signal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { mayPass, messageOf } from "../api";
import { sentence, timeOfDay } from "../format";
import { isStale, type Loaded, Loader, type Pause } from "../loader";
import { Pager, type Source } from "../pager";

/** Counts how often the user has asked for current data. */
export const refreshes = signal(0);

/** Runs `loader` while the view is shown. It loads again on *Refresh*, and whenever `version` changes. */
export function useLoader<T>(loader: Loader<T>, version?: number): Loaded<T> {
  useEffect(() => {
    loader.restart();
    return () => loader.stop();
  }, [loader, refreshes.value]);
  const known = useRef(version);
  useEffect(() => {
    if (known.current !== version) {
      known.current = version;
      loader.refresh();
    }
  }, [version]);
  return loader.state.value;
}

interface Options {
  /** Polls with this pause. */
  everyMs?: Pause;
  /** A number that changes when the data may have. */
  version?: number;
}

/** The result of `load`. It starts empty again when `inputs` change. Show it together with a `LoadStatus`. */
export function useLoaded<T>(load: () => Promise<T>, inputs: unknown[], options: Options = {}): Loaded<T> {
  const latest = useRef(load);
  latest.current = load;
  const loader = useMemo(() => new Loader(() => latest.current(), options.everyMs), inputs);
  return useLoader(loader, options.version);
}

/** A pager for `source`. It starts again at the first page when `inputs` change. */
export function usePager<Row, Cursor>(source: Source<Row, Cursor>, inputs: unknown[]): Pager<Row, Cursor> {
  const pager = useMemo(() => new Pager(source), inputs);
  useLoader(pager.loader);
  return pager;
}

interface StatusProps {
  of: Loaded<unknown>;
  /** Whether the view shows the loaded value. */
  hasData?: boolean;
}

/** Says why the data of a view is missing or stale. It is empty during the first load, and while all is well. */
export function Staleness({ of, hasData = of.value !== undefined }: StatusProps) {
  const { error, loadedAtMs, retry } = of;
  const shownAtMs = hasData ? loadedAtMs : undefined;
  if (!isStale(of) || (error === undefined && shownAtMs === undefined)) {
    return null;
  }
  return (
    <p class={shownAtMs === undefined ? "problem" : "problem stale"} role="alert">
      {shownAtMs !== undefined && <strong>Stale: this is from {timeOfDay(shownAtMs)}. </strong>}
      {error === undefined ? "Still loading." : <span>{sentence(messageOf(error))}</span>}
      {error !== undefined && mayPass(error) && " The page keeps trying."}{" "}
      {error !== undefined && (
        <button type="button" class="link" onClick={retry}>
          Try again
        </button>
      )}
    </p>
  );
}

/** Like `Staleness`, but also says that the first load is under way. */
export function LoadStatus({ of }: StatusProps) {
  const isFirst = of.loadedAtMs === undefined && of.error === undefined;
  return isFirst ? <p class="faint">Loading…</p> : <Staleness of={of} />;
}
