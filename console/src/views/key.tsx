/** One key: its value, its versions, and what changed from one to the next. */
import { type Signal, useSignal, useSignalEffect } from "@preact/signals";
import { changes, type Pair } from "../api";
import { type Bytes, readable, shellWord } from "../bytes";
import { isEditing, revision } from "../cluster";
import * as format from "../format";
import { older, read, type Versions } from "../versions";
import { EditKey } from "./edit";
import { Command } from "./parts";
import { Difference, Value } from "./value";

const NONE: Versions = { pairs: [], hasMore: true, end: "" };

interface State {
  versions: Versions;
  isGone: boolean;
  error: string;
}

/** The current key, with the older versions that have been loaded. */
function useVersions(key: Bytes): Signal<State | undefined> {
  const state = useSignal<State | undefined>(undefined);
  useSignalEffect(() => {
    // Read again whenever anything in the store has changed.
    if (revision.value + changes.value < 0) {
      return;
    }
    const take = (pair: Pair | undefined) => {
      const versions = state.peek()?.versions ?? NONE;
      const isNew = pair !== undefined && pair.modRevision !== versions.pairs[0]?.modRevision;
      state.value = {
        versions: isNew ? { ...NONE, pairs: [pair] } : versions,
        isGone: pair === undefined,
        error: "",
      };
    };
    read(key).then(take, (error: Error) => {
      state.value = { versions: NONE, isGone: false, ...state.peek(), error: error.message };
    });
  });
  return state;
}

export function KeyView({ name }: { name: Bytes }) {
  const state = useVersions(name);
  const index = useSignal(0);
  if (state.value === undefined) {
    return <p class="faint">Loading…</p>;
  }
  const { versions, isGone, error } = state.value;
  const shownIndex = Math.min(index.value, Math.max(0, versions.pairs.length - 1));
  const pair = versions.pairs[shownIndex];
  const load = async () => {
    const found = await older(versions);
    state.value = { isGone, error, versions: found };
    return found.pairs.length;
  };
  const rest = shownIndex > 0 ? ` --rev=${pair?.modRevision}` : "";
  return (
    <article aria-label={`Key ${readable(name)}`}>
      <h3 class="path">{readable(name)}</h3>
      {error && <p class="error">{error}</p>}
      {isGone && (
        <p class="error">{pair ? "The key was deleted. Its last version:" : "The key does not exist."}</p>
      )}
      {pair && (
        <>
          <Facts pair={pair} />
          <VersionView {...{ versions, isGone, load, index: shownIndex }} show={(to) => (index.value = to)} />
          <p class="same">
            <Command text={`quoratectl get ${shellWord(name)}${rest}`} />
          </p>
        </>
      )}
      {isEditing.value && pair && (
        <EditKey name={name} pair={pair} newest={isGone ? undefined : versions.pairs[0]} />
      )}
    </article>
  );
}

interface VersionProps {
  versions: Versions;
  isGone: boolean;
  index: number;
  show: (index: number) => void;
  /** Loads some older versions. Returns the number of versions that are then loaded. */
  load: () => Promise<number>;
}

/** One version, or its difference from the one before, and buttons for the others. */
function VersionView({ versions, isGone, index, show, load }: VersionProps) {
  const isCompared = useSignal(false);
  const { pairs, hasMore, end } = versions;
  const [pair, before] = [pairs[index] as Pair, pairs[index + 1]];
  const goBack = async () => {
    // Load one version further back than the one to show, so that the two can be compared.
    const count = hasMore && index + 2 >= pairs.length ? await load() : pairs.length;
    show(Math.min(index + 1, count - 1));
  };
  const compare = async (event: Event) => {
    isCompared.value = (event.target as HTMLInputElement).checked;
    if (before === undefined && hasMore) {
      await load();
    }
  };
  return (
    <>
      <div class="versions">
        <button type="button" onClick={goBack} disabled={pair.version <= 1 || (!before && !hasMore)}>
          Older
        </button>
        <button type="button" onClick={() => show(index - 1)} disabled={index === 0}>
          Newer
        </button>
        <span role="status">
          {index === 0 && !isGone ? "Current version" : `Version ${format.count(pair.version)}`}
        </span>
        <label>
          <input type="checkbox" checked={isCompared.value} onChange={compare} /> Show what changed
        </label>
      </div>
      {isCompared.value && !before && <p class="faint">{end || "There is no older version."}</p>}
      {isCompared.value && before ? (
        <Difference before={before.value} after={pair.value} />
      ) : (
        <Value value={pair.value} />
      )}
    </>
  );
}

function Facts({ pair }: { pair: Pair }) {
  const facts: [string, string][] = [
    ["Changed", `revision ${format.count(pair.modRevision)}`],
    ["Created", `revision ${format.count(pair.createRevision)}`],
    ["Version", format.count(pair.version)],
    ["Size", format.bytes(pair.value.length)],
    ["Lease", pair.lease || "none"],
  ];
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
