/** The change of one key, in a history or in the review of a rollback. */
import { useSignal } from "@preact/signals";
import { abbreviated, EMPTY } from "../bytes";
import type { KeyChange } from "../history";
import { Difference, Value } from "./value";

/** In a short list, a difference is open at first if both values together have at most this many bytes. */
const OPEN_BYTES_MAX = 400;
const OPEN_CHANGES_MAX = 3;

interface ListProps {
  changes: KeyChange[];
  /** Whether to name the keys. A key's own page does not. */
  hasKeys: boolean;
}

export function ChangeList({ changes, hasKeys }: ListProps) {
  const isShort = changes.length <= OPEN_CHANGES_MAX;
  return (
    <ul class="changes">
      {changes.map((change) => (
        <ChangeView key={change.key} change={change} hasKey={hasKeys} mayOpen={isShort} />
      ))}
    </ul>
  );
}

/** The difference is computed only while it is open. */
function ChangeView({ change, hasKey, mayOpen }: { change: KeyChange; hasKey: boolean; mayOpen: boolean }) {
  const { key, kind, before, after } = change;
  const bytes = (before?.value.length ?? 0) + (after?.value.length ?? 0);
  const isOpen = useSignal(mayOpen && bytes <= OPEN_BYTES_MAX);
  return (
    <li>
      <details open={isOpen.value} onToggle={(event) => (isOpen.value = event.currentTarget.open)}>
        <summary>
          <span class={`kind ${kind}`}>{kind}</span> {hasKey && <span class="path">{abbreviated(key)}</span>}
          {after?.lease && <span class="faint"> with lease {after.lease}</span>}
        </summary>
        {isOpen.value && <Values change={change} />}
      </details>
    </li>
  );
}

function Values({ change: { kind, before, after } }: { change: KeyChange }) {
  if (kind !== "created" && before === undefined) {
    return (
      <>
        {after && <Value value={after.value} />}
        <p class="faint">The previous value was compacted.</p>
      </>
    );
  }
  const [from, to] = [before?.value ?? EMPTY, after?.value ?? EMPTY];
  return from === EMPTY && to === EMPTY ? <Value value={EMPTY} /> : <Difference before={from} after={to} />;
}
