/** The tree of keys, and the selected key or folder. */
import { signal, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { everything, parentPath, readableRoots } from "../access";
import { needsLogin } from "../api";
import { type Bytes, fromText, fromUrl, prefixEnd, shellWord, toUrl } from "../bytes";
import { figure, isEditing, overview } from "../cluster";
import type { Scope } from "../history";
import { keepCurrent, liveness } from "../live";
import { type Folder, folder, KeyTree } from "../tree";
import { NewKey } from "./edit";
import { KeyView } from "./key";
import { Section } from "./parts";
import { prefixOf, RangeView, rangeName } from "./range";
import { TreeView } from "./tree";

/** The address of a key is `#/key/PATH`, and that of a folder `#/prefix/PATH`, percent-encoded. */
const KEY_ADDRESS = "#/key/";
const PREFIX_ADDRESS = "#/prefix/";

function scopeOfAddress(): Scope | undefined {
  const { hash } = location;
  if (hash.startsWith(PREFIX_ADDRESS)) {
    const prefix = fromUrl(hash.slice(PREFIX_ADDRESS.length));
    return { key: prefix || everything().start, end: prefixEnd(prefix) };
  }
  return hash.startsWith(KEY_ADDRESS) ? { key: fromUrl(hash.slice(KEY_ADDRESS.length)) } : undefined;
}

const selected = signal<Scope | undefined>(scopeOfAddress());
const showKey = () => document.getElementById("key")?.scrollIntoView({ block: "nearest" });
addEventListener("hashchange", () => {
  selected.value = scopeOfAddress() ?? selected.value;
  showKey();
});
/** Whether the selected key is shown below the tree instead of beside it. */
const isNarrow = matchMedia("(max-width: 899px)");

export const addressOf = (key: Bytes): string => KEY_ADDRESS + toUrl(key);

function select(scope: Scope): void {
  selected.value = scope;
  if (scope.end === undefined) {
    history.replaceState(null, "", addressOf(scope.key));
    // A folder does not scroll the tree out of sight, because the user is probably on the way to a key.
    if (isNarrow.matches) {
      requestAnimationFrame(showKey);
    }
    return;
  }
  const prefix = prefixOf(scope.key, scope.end);
  history.replaceState(null, "", prefix === undefined ? "#" : PREFIX_ADDRESS + toUrl(prefix));
}

const LIVENESS = {
  live: "live",
  busy: "many changes; refreshed every few seconds",
  off: "not live at the moment",
};

const NO_LEADER = "this member has no leader, so newer changes may be missing";

/** The root of the tree for a search by prefix. */
const found = (prefix: Bytes): Folder[] => [folder(parentPath(prefix), prefix, prefixEnd(prefix))];

/** A tree that is kept current while it is shown. */
function useTree(prefix: string, user: string | null | undefined) {
  const tree = useSignal<KeyTree | undefined>(undefined);
  const isLoggedIn = !needsLogin.value;
  useEffect(() => {
    if (user === undefined || !isLoggedIn) {
      return;
    }
    const stop = new AbortController();
    const begin = async () => {
      const roots =
        prefix === "" ? await readableRoots(user).catch(() => [everything()]) : found(fromText(prefix));
      const fresh = new KeyTree(roots);
      const [first, ...others] = roots;
      if (first && others.length === 0) {
        await fresh.open(first);
      }
      if (!stop.signal.aborted) {
        tree.value = fresh;
        await keepCurrent(fresh, stop.signal);
      }
    };
    begin();
    return () => stop.abort();
  }, [prefix, user, isLoggedIn]);
  return tree.value;
}

function Selection() {
  if (selected.value === undefined) {
    return <p class="faint">Choose a key or a folder to see who changed what, and when.</p>;
  }
  const { key, end } = selected.value;
  if (end === undefined) {
    return <KeyView key={key} name={key} />;
  }
  return <RangeView key={JSON.stringify([key, end])} start={key} end={end} />;
}

export function KeysView() {
  const prefix = useSignal("");
  const tree = useTree(prefix.value, overview.value?.user);
  const search = (event: SubmitEvent) => {
    event.preventDefault();
    prefix.value = String(new FormData(event.target as HTMLFormElement).get("prefix"));
  };
  const own = overview.value?.members.find((member) => member.id === overview.value?.member_id);
  const isAlone = own !== undefined && figure(own, "etcd_server_has_leader") === 0;
  const state = isAlone ? "off" : liveness.value;
  const version = tree?.version.value;
  // A single root has no row in the tree, so a button selects it.
  const root = tree?.roots.length === 1 ? tree.roots[0] : undefined;
  const total = version === undefined ? undefined : root?.keys;
  const form = (
    <form class="search" onSubmit={search}>
      <label for="prefix">Begins with</label>
      <input id="prefix" name="prefix" autocomplete="off" spellcheck={false} placeholder="/app/" />
      <button type="submit">Find</button>
    </form>
  );
  const command = `quoratectl tree ${prefix.value ? shellWord(fromText(prefix.value)) : ""}`.trim();
  return (
    <Section id="keys" title="Keys" side={form} command={command}>
      <div class="summary">
        <p class="faint" role="status">
          {total !== undefined && `${total.toLocaleString("en-US")} keys · `}
          <span class={`live ${state}`}>{isAlone ? NO_LEADER : LIVENESS[state]}</span>
        </p>
        {root && (
          <button type="button" class="quiet" onClick={() => select({ key: root.start, end: root.end })}>
            History of {rangeName(root.start, root.end)}
          </button>
        )}
      </div>
      {isEditing.value && <NewKey created={(key) => select({ key })} />}
      <div class="panes">
        {tree ? (
          <TreeView key={prefix.value} tree={tree} selected={selected.value} select={select} />
        ) : (
          <div class="tree" />
        )}
        <div class="pane" id="key">
          <Selection />
        </div>
      </div>
    </Section>
  );
}
