/** Hooks that load what a view shows, and load it again when the user asks for that. */
import { signal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import { Pager, type Source } from "../pager";

/** Counts how often the user has pressed *Refresh*. */
export const refreshes = signal(0);

export interface Loaded<T> {
  value?: T;
  error?: unknown;
}

/** The result of `load`, which is called again when `inputs` change. It is empty until the call ends. */
export function useLoaded<T>(load: () => Promise<T>, inputs: unknown[]): Loaded<T> {
  const state = useMemo(() => signal<Loaded<T>>({}), inputs);
  useEffect(() => {
    load().then(
      (value) => (state.value = { value }),
      (error) => (state.value = { error }),
    );
  }, [state, refreshes.value]);
  return state.value;
}

/** A pager for `source`. It starts again at the first page when `inputs` change. */
export function usePager<Row, Cursor>(source: Source<Row, Cursor>, inputs: unknown[]): Pager<Row, Cursor> {
  const pager = useMemo(() => new Pager(source), inputs);
  useEffect(() => {
    pager.load();
    return () => pager.stop();
  }, [pager, refreshes.value]);
  return pager;
}
