/** One key: its value, who changed it last, and its history. */
import { useRef } from "preact/hooks";
import { changes, type Pair, read } from "../api";
import { abbreviated, type Bytes, keyCommand } from "../bytes";
import { isEditing, revision } from "../cluster";
import * as format from "../format";
import type { Revision } from "../history";
import { EditKey } from "./edit";
import { HistoryView, stamp, useHistory } from "./history";
import { LoadStatus, useLoaded } from "./loading";
import { Command, Facts } from "./parts";
import { Name } from "./text";
import { Value } from "./value";

export function KeyView({ name }: { name: Bytes }) {
  // The key is read apart from its history, so that it is shown even without a majority.
  const loaded = useLoaded(async () => ({ current: await read(name) }), [], {
    version: revision.value + changes.value,
  });
  const history = useHistory({ key: name });
  const current = loaded.value?.current;
  // The last version that was read stays when the key is deleted.
  const lastRead = useRef<Pair | undefined>(undefined);
  lastRead.current = loaded.value && (current ?? lastRead.current);
  const isGone = loaded.value !== undefined && current === undefined;
  const newest = history.loader.state.value.value?.newest;
  // A history that is stale may end with an earlier deletion.
  const isDeletion =
    newest?.changes[0]?.kind === "deleted" && newest.number > (lastRead.current?.modRevision ?? 0);
  const deletion = isGone && isDeletion ? newest : undefined;
  const version = deletion?.changes[0]?.before
    ? "Its last version"
    : "The last version that this page has read";
  const pair = deletion?.changes[0]?.before ?? lastRead.current;
  const last = deletion ?? (newest?.number === pair?.modRevision ? newest : undefined);
  return (
    <article aria-label={`Key ${abbreviated(name)}`}>
      <h2 class="path">
        <Name bytes={name} />
      </h2>
      <LoadStatus of={loaded} />
      {isGone && <p class="error">{pair ? `The key was deleted. ${version}:` : "The key does not exist."}</p>}
      {pair && (
        <>
          <KeyFacts pair={pair} last={last} />
          <Value value={pair.value} />
          <p class="same">
            <Command text={keyCommand("get", name, ...(isGone ? [`--rev=${pair.modRevision}`] : []))} />
          </p>
        </>
      )}
      {loaded.value && (
        <>
          {isEditing.value && <EditKey name={name} shown={pair} current={current} />}
          <HistoryView history={history} />
          <p class="same">
            <Command text={keyCommand("history", name)} />
          </p>
        </>
      )}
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
