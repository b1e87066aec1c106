/** One key: its value, who changed it last, and its history. */
import { type Signal, useSignal, useSignalEffect } from "@preact/signals";
import { changes, type Pair, read } from "../api";
import { abbreviated, type Bytes, shellWord } from "../bytes";
import { isEditing, revision } from "../cluster";
import * as format from "../format";
import type { Revision } from "../history";
import { EditKey } from "./edit";
import { HistoryView, stamp, useHistory } from "./history";
import { Command, Facts } from "./parts";
import { Value } from "./value";

interface State {
  /** The last version that was read. It stays when the key is deleted. */
  pair: Pair | undefined;
  isGone: boolean;
  error: string;
}

/** The current key. It is read apart from its history, so that it is shown even without a majority. */
function useKey(key: Bytes): Signal<State | undefined> {
  const state = useSignal<State | undefined>(undefined);
  useSignalEffect(() => {
    // Read again whenever anything in the store has changed.
    if (revision.value + changes.value < 0) {
      return;
    }
    const take = (pair: Pair | undefined) => {
      state.value = { pair: pair ?? state.peek()?.pair, isGone: pair === undefined, error: "" };
    };
    read(key).then(take, (error: Error) => {
      state.value = { pair: undefined, isGone: false, ...state.peek(), error: error.message };
    });
  });
  return state;
}

export function KeyView({ name }: { name: Bytes }) {
  const state = useKey(name);
  const history = useHistory({ key: name });
  if (state.value === undefined) {
    return <p class="faint">Loading…</p>;
  }
  const { isGone, error } = state.value;
  const newest = history.newest.value;
  const deletion = isGone && newest?.changes[0]?.kind === "deleted" ? newest : undefined;
  const pair = deletion?.changes[0]?.before ?? state.value.pair;
  const last = deletion ?? (newest?.number === pair?.modRevision ? newest : undefined);
  return (
    <article aria-label={`Key ${abbreviated(name)}`}>
      <h2 class="path">{abbreviated(name)}</h2>
      {error && <p class="error">{error}</p>}
      {isGone && (
        <p class="error">{pair ? "The key was deleted. Its last version:" : "The key does not exist."}</p>
      )}
      {pair && (
        <>
          <KeyFacts pair={pair} last={last} />
          <Value value={pair.value} />
          <p class="same">
            <Command
              text={`quoratectl get ${shellWord(name)}${isGone ? ` --rev=${pair.modRevision}` : ""}`}
            />
          </p>
        </>
      )}
      {isEditing.value && pair && <EditKey name={name} pair={pair} newest={isGone ? undefined : pair} />}
      <HistoryView history={history} />
      <p class="same">
        <Command text={`quoratectl history ${shellWord(name)}`} />
      </p>
    </article>
  );
}

/** `last` is the revision that wrote or deleted `pair`, if that is known. */
function KeyFacts({ pair, last }: { pair: Pair; last: Revision | undefined }) {
  const facts: [string, string][] = [
    ["Changed", `revision ${format.count(pair.modRevision)}`],
    ["Created", `revision ${format.count(pair.createRevision)}`],
    ["Version", format.count(pair.version)],
    ["Size", format.bytes(pair.value.length)],
    ["Lease", pair.lease || "none"],
  ];
  if (last?.message) {
    facts.unshift(["Message", last.message]);
  }
  if (last) {
    facts.unshift([last.number === pair.modRevision ? "Last change" : "Deleted", stamp(last)]);
  }
  return <Facts facts={facts} />;
}
