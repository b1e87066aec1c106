/** The history of a key or a range, from which rollbacks start. */
import { useSignal, useSignalEffect } from "@preact/signals";
import { useMemo, useRef } from "preact/hooks";
import { changes } from "../api";
import { isEditing, revision as storeRevision } from "../cluster";
import { count, plural, time } from "../format";
import { extended, History, type Page, type Revision, rollbackTarget, type Scope } from "../history";
import type { Target } from "../rollback";
import { ActionStatus, useAction } from "./action";
import { ChangeList } from "./change";
import { LoadStatus, useLoader } from "./loading";
import { Review, TimeForm } from "./rollback";

/** The number of a revision's changes that are shown at first, and that each click adds. */
const FIRST_CHANGES = 5;
const MORE_CHANGES = 100;

/** The history of `scope`, kept current while it is shown. The scope must not change. */
export function useHistory(scope: Scope): History {
  const history = useMemo(() => new History(scope), []);
  useLoader(history.loader, storeRevision.value + changes.value);
  return history;
}

/** When and by whom a revision was written. */
export function stamp({ timeMs, author }: Revision): string {
  return timeMs === undefined ? "time and author unknown" : `${time(timeMs)} · ${author}`;
}

export function HistoryView({ history }: { history: History }) {
  // Each review has its own id, so that it starts afresh even for the same target.
  const open = useSignal<{ target: Target; id: number } | undefined>(undefined);
  const opener = useRef<Element | null>(null);
  const review = (target: Target) => {
    opener.current = document.activeElement;
    open.value = { target, id: (open.value?.id ?? 0) + 1 };
  };
  const close = () => {
    open.value = undefined;
    (opener.current as HTMLElement | null)?.focus();
  };
  useSignalEffect(() => {
    if (!isEditing.value) {
      open.value = undefined;
    }
  });
  const loaded = history.loader.state.value;
  const { page, starts = [] } = loaded.value ?? {};
  const isFirst = starts.length === 0;
  return (
    <div class="history">
      <h3>History</h3>
      {isEditing.value && <TimeForm review={review} />}
      {open.value && (
        <Review key={open.value.id} scope={history.scope} target={open.value.target} close={close} />
      )}
      <LoadStatus of={loaded} />
      {page && <PageView scope={history.scope} {...{ page, isFirst, review }} />}
      {(page?.hasOlder || !isFirst) && (
        <p class="buttons repeats">
          <button type="button" onClick={() => history.older()} disabled={!page?.hasOlder}>
            Older
          </button>
          <button type="button" onClick={() => history.newer()} disabled={isFirst}>
            Newer
          </button>
        </p>
      )}
    </div>
  );
}

interface PageProps {
  scope: Scope;
  page: Page;
  isFirst: boolean;
  review: (target: Target) => void;
}

function PageView({ scope, page, isFirst, review }: PageProps) {
  const { revisions, hasOlder, compactRevision } = page;
  const reachesCompaction = !hasOlder || revisions.some(({ number }) => number <= compactRevision);
  return (
    <>
      {revisions.length === 0 && <p class="faint">{isFirst ? "No changes." : "No older changes."}</p>}
      <ul class="revisions">
        {revisions.map((revision) => {
          const target = rollbackTarget(scope, revision.number, compactRevision);
          const rollBack = target === undefined ? undefined : () => review({ revision: target });
          // A compaction removes changes, so it discards those that were loaded on demand.
          const key = `${revision.number} ${revision.number <= compactRevision ? compactRevision : 0}`;
          return <RevisionView key={key} {...{ scope, revision, rollBack }} />;
        })}
      </ul>
      {compactRevision > 0 && reachesCompaction && (
        <p class="faint">
          Compacted or purged at revision {count(compactRevision)}: up to there, changes may be missing.{" "}
          {isEditing.value && scope.end !== undefined && (
            <button type="button" class="quiet" onClick={() => review({ revision: compactRevision })}>
              Roll back to the compaction
            </button>
          )}
        </p>
      )}
    </>
  );
}

interface RevisionProps {
  scope: Scope;
  revision: Revision;
  /** Undefined if the revision cannot be restored. */
  rollBack: (() => void) | undefined;
}

function RevisionView({ scope, revision, rollBack }: RevisionProps) {
  const longer = useSignal<Revision | undefined>(undefined);
  const shown = useSignal(FIRST_CHANGES);
  const action = useAction();
  const loaded = longer.value ?? revision;
  const isCut = loaded.cutAt !== undefined;
  const work = async () => {
    if (shown.value >= loaded.changes.length) {
      longer.value = await extended(scope, loaded);
    }
    shown.value = Math.min(shown.value + MORE_CHANGES, (longer.value ?? loaded).changes.length);
    return "";
  };
  const showMore = () => action.run({ name: "More keys", isHarmless: true, work });
  const name = `Revision ${count(revision.number)}`;
  const size = `${isCut ? "at least " : ""}${plural(loaded.changes.length, "key")}`;
  return (
    <li aria-label={name}>
      <div class="stamp">
        <strong>{name}</strong>
        <span class="faint">
          {stamp(revision)}
          {(isCut || loaded.changes.length > 1) && ` · ${size}`}
        </span>
        {isEditing.value && rollBack && (
          <button type="button" class="quiet" onClick={rollBack}>
            Roll back to here
          </button>
        )}
      </div>
      {revision.message && <p class="reason">{revision.message}</p>}
      <ChangeList changes={loaded.changes.slice(0, shown.value)} hasKeys={scope.end !== undefined} />
      {(isCut || shown.value < loaded.changes.length) && (
        <button type="button" class="quiet" disabled={action.isBusy} onClick={showMore}>
          More keys
        </button>
      )}
      <ActionStatus of={action} />
    </li>
  );
}
