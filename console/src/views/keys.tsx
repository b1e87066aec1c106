/** The tree of etcd's keys, the search, and the selected key or folder. */
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { commonFolder, everything } from "../access";
import { post } from "../api";
import { type Bytes, fromBase64, prefixEnd, toBase64 } from "../bytes";
import { isEditing, isPageStale, lacksLeader } from "../cluster";
import type { Scope } from "../history";
import { type Liveness, LiveTree } from "../live";
import { isStale } from "../loader";
import { chained } from "../pager";
import { ADDRESS_LENGTH_MAX, address, replaceAddress, rest, view } from "../route";
import { type Folder, type KeyTree, prefixOf, rangeName } from "../tree";
import { NewKey } from "./edit";
import { ImportKeys } from "./import";
import { KeyView } from "./key";
import { LoadStatus, useLoader, usePager } from "./loading";
import { Detail } from "./parts";
import { RangeView } from "./range";
import { PagedTable, SearchForm } from "./table";
import { Name } from "./text";
import { TreeView } from "./tree";

/** The address of a key is `#/key/PATH`, and that of a folder `#/prefix/PATH`. */
function scopeOfAddress(): Scope | undefined {
  if (view.value === "prefix") {
    return { key: rest.value || everything().start, end: prefixEnd(rest.value) };
  }
  return view.value === "key" ? { key: rest.value } : undefined;
}

/** The address while a range that is no prefix, or a very long name, is selected. */
const NO_ADDRESS = "#/keys";

function addressOf({ key, end }: Scope): string {
  const prefix = end && prefixOf(key, end);
  const own = end === undefined ? address("key", key) : prefix !== undefined && address("prefix", prefix);
  return own && own.length <= ADDRESS_LENGTH_MAX ? own : NO_ADDRESS;
}

const LIVENESS = {
  live: "live",
  busy: "many changes; refreshed every few seconds",
  off: "not live at the moment",
};

const NO_LEADER = "this member has no leader, so newer changes may be missing";

interface MatchesProps {
  roots: Folder[];
  search: string;
  selected: Scope | undefined;
  select: (scope: Scope) => void;
}

function Matches({ roots, search, selected, select }: MatchesProps) {
  const source = chained<Folder, Bytes, string>(roots, async ({ start, end }, key = toBase64(start)) => {
    const request = { key, range_end: toBase64(end), search };
    const found = await post<{ keys: string[]; next: string | null }>("etcd/keys", request);
    return { rows: found.keys.map(fromBase64), next: found.next ?? undefined };
  });
  const link = (key: Bytes) => {
    const href = addressOf({ key });
    return (
      <a href={href} onClick={() => href === NO_ADDRESS && select({ key })}>
        <Name bytes={key} />
      </a>
    );
  };
  const pager = usePager(source, [search]);
  const prefix = commonFolder(pager.page.value.rows);
  return (
    <>
      <PagedTable
        label="Matching keys"
        pager={pager}
        columns={[{ title: "Key", class: "main code", cell: link }]}
        empty="No keys match."
        isSelected={(key) => key === selected?.key}
      />
      {prefix && <RangeButton start={prefix} end={prefixEnd(prefix)} select={select} />}
    </>
  );
}

function RangeButton({ start, end, select }: { start: Bytes; end: Bytes; select: (scope: Scope) => void }) {
  return (
    <button type="button" class="quiet range" onClick={() => select({ key: start, end })}>
      History and export of {rangeName(start, end)}
    </button>
  );
}

interface SummaryProps {
  tree: KeyTree;
  /** Undefined while the results of a search are shown, which do not follow changes. */
  liveness: Liveness | undefined;
  select: (scope: Scope) => void;
}

function Summary({ tree, liveness, select }: SummaryProps) {
  const isAlone = lacksLeader.value;
  const state = isAlone ? "off" : liveness;
  const root = tree.roots.length === 1 ? tree.roots[0] : undefined;
  return (
    <div class="summary">
      <p role="status" class={`faint live ${state ?? "off"}`}>
        {isAlone ? NO_LEADER : state && LIVENESS[state]}
      </p>
      {root && <RangeButton start={root.start} end={root.end} select={select} />}
    </div>
  );
}

export function KeysPage() {
  const [search, setSearch] = useState("");
  const live = useMemo(() => new LiveTree(), []);
  const loaded = useLoader(live.loader);
  const tree = loaded.value;
  const liveness = isPageStale.value || isStale(loaded) ? "off" : live.liveness.value;
  // Not every selection has an address, so it is kept here, too.
  const [chosen, setChosen] = useState<Scope | undefined>(undefined);
  const selected = scopeOfAddress() ?? chosen;
  const chosenAddress = useRef("");
  const select = (scope: Scope) => {
    setChosen(scope);
    chosenAddress.current = addressOf(scope);
    replaceAddress(chosenAddress.current);
  };
  useEffect(() => {
    // Follow links, but leave the folders alone that the user opens and closes.
    if (selected && search === "" && addressOf(selected) !== chosenAddress.current) {
      tree?.reveal(selected.key);
    }
  }, [tree, search, selected?.key, selected?.end]);
  const isKey = selected !== undefined && selected.end === undefined;
  return (
    <div class="panes">
      <div class="panel">
        <SearchForm label="Search keys" search={setSearch} />
        {isEditing.value && <NewKey created={(key) => location.assign(address("key", key))} />}
        <ImportKeys />
        <LoadStatus of={loaded} />
        {tree?.roots.length === 0 && <p class="empty">There are no keys that you may read.</p>}
        {tree && tree.roots.length > 0 && (
          <>
            {search ? (
              <Matches {...{ search, selected, select }} roots={tree.roots} />
            ) : (
              <TreeView {...{ tree, selected, select }} />
            )}
            <Summary tree={tree} liveness={search ? undefined : liveness} select={select} />
          </>
        )}
      </div>
      <Detail of={isKey ? selected.key : undefined}>
        {isKey && <KeyView key={selected.key} name={selected.key} />}
        {selected?.end !== undefined && (
          <RangeView key={JSON.stringify(selected)} start={selected.key} end={selected.end} />
        )}
        {!selected && <p class="empty">Choose a key or a folder to see who changed what, and when.</p>}
      </Detail>
    </div>
  );
}
