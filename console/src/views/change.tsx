/** The change of one key, in a history or in a review. */
import { useSignal } from "@preact/signals";
import { type Bytes, EMPTY } from "../bytes";
import type { KeyChange } from "../history";
import { Name } from "./text";
import { Difference, Value } from "./value";

/** In a short list, a difference is open at first if both values together have at most this many bytes. */
const OPEN_BYTES_MAX = 400;
const OPEN_CHANGES_MAX = 3;

/** In a review, all differences are open at first, except that a long list leaves out those of more bytes. */
const REVIEW_BYTES_MAX = 16 * 1024;

/** What is shown of a `KeyChange`. */
export interface ShownChange extends Pick<KeyChange, "key" | "kind"> {
  before: { value: Bytes } | undefined;
  after: { value: Bytes; lease?: string } | undefined;
}

interface ListProps {
  changes: ShownChange[];
  /** Whether to name the keys. A key's own page does not. */
  hasKeys: boolean;
  isReview?: boolean;
}

export function ChangeList({ changes, hasKeys, isReview = false }: ListProps) {
  const isShort = changes.length <= OPEN_CHANGES_MAX;
  const isOpen = ({ before, after }: ShownChange) => {
    const bytes = (before?.value.length ?? 0) + (after?.value.length ?? 0);
    return isReview ? isShort || bytes <= REVIEW_BYTES_MAX : isShort && bytes <= OPEN_BYTES_MAX;
  };
  return (
    <ul class="changes">
      {changes.map((change) => (
        <ChangeView
          key={change.key}
          change={change}
          hasKey={hasKeys}
          isReview={isReview}
          isOpenAtFirst={isOpen(change)}
        />
      ))}
    </ul>
  );
}

interface ChangeProps {
  change: ShownChange;
  hasKey: boolean;
  isReview: boolean;
  isOpenAtFirst: boolean;
}

/** The difference is computed only while it is open. */
function ChangeView({ change, hasKey, isReview, isOpenAtFirst }: ChangeProps) {
  const { key, kind, after } = change;
  const isOpen = useSignal(isOpenAtFirst);
  return (
    <li>
      <details open={isOpen.value} onToggle={(event) => (isOpen.value = event.currentTarget.open)}>
        <summary>
          <span class={`kind ${kind}`}>{kind}</span>{" "}
          {hasKey && (
            <span class="path">
              <Name bytes={key} />
            </span>
          )}
          {after?.lease && <span class="faint"> with lease {after.lease}</span>}
        </summary>
        {isOpen.value && <Values change={change} isReview={isReview} />}
      </details>
    </li>
  );
}

function Values({ change: { kind, before, after }, isReview }: { change: ShownChange; isReview: boolean }) {
  if (kind !== "created" && before === undefined) {
    return (
      <>
        {after && <Value value={after.value} />}
        <p class="faint">
          {isReview ? "The old values are too large to show them all." : "The previous value was compacted."}
        </p>
      </>
    );
  }
  const [from, to] = [before?.value ?? EMPTY, after?.value ?? EMPTY];
  return from === EMPTY && to === EMPTY ? <Value value={EMPTY} /> : <Difference before={from} after={to} />;
}
