/** Which machines have applied the settings of each prefix. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { abbreviated, type Bytes, readableText, shellWord } from "../bytes";
import { user } from "../cluster";
import { count } from "../format";
import { type Report, readReports, STATUSES } from "../rollout";
import type { Loaded } from "./loading";
import { PageHeader, Problem, Section } from "./parts";

const POLL_MS = 2000;
const SHOWN = 50;

/** Polls the reports while the page is open. */
function useReports(): Loaded<Report[]> {
  const state = useSignal<Loaded<Report[]>>({});
  useEffect(() => {
    let isOpen = true;
    const poll = async () => {
      if (isOpen) {
        const begun = performance.now();
        state.value = await readReports(user.peek() ?? null).then(
          (value) => ({ value }),
          (error) => ({ error }),
        );
        setTimeout(poll, Math.max(POLL_MS, 5 * (performance.now() - begun)));
      }
    };
    poll();
    return () => {
      isOpen = false;
    };
  }, [state]);
  return state.value;
}

function summary(reports: Report[]): string {
  const parts = STATUSES.flatMap((status) => {
    const { length } = reports.filter((report) => report.status === status);
    return length > 0 ? [`${count(length)} ${status}`] : [];
  });
  return parts.join(", ");
}

function PrefixView({ id, prefix, reports }: { id: string; prefix: Bytes; reports: Report[] }) {
  const isLong = useSignal(false);
  const command = `quoratectl rollout ${shellWord(prefix)}`;
  return (
    <Section id={id} title={abbreviated(prefix)} command={command} side={<span>{summary(reports)}</span>}>
      <table class="reports">
        <thead>
          <tr>
            <th scope="col">Name</th>
            <th scope="col">Status</th>
            <th scope="col">Revision</th>
            <th scope="col">Last error</th>
          </tr>
        </thead>
        <tbody>
          {reports.slice(0, isLong.value ? undefined : SHOWN).map(({ name, status, revision, error }) => (
            <tr key={name}>
              <td>{abbreviated(name)}</td>
              <td>
                <span class={`pill ${status === "rejected" || status === "gone" ? "bad" : ""}`}>
                  {status}
                </span>
              </td>
              <td>{revision > 0 ? revision : "none"}</td>
              <td>{readableText(error ?? "")}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {reports.length > SHOWN && (
        <button type="button" onClick={() => (isLong.value = !isLong.value)}>
          {isLong.value ? "Show fewer" : `Show ${count(reports.length - SHOWN)} more`}
        </button>
      )}
    </Section>
  );
}

export function RolloutPage() {
  const { value: reports, error } = useReports();
  const prefixes = [...new Set(reports?.map(({ prefix }) => prefix))].sort();
  return (
    <>
      <PageHeader title="Rollouts" />
      <Problem error={error} />
      {reports?.length === 0 && (
        <p class="empty">
          There are no reports that you may read. With <code>quoratectl sync --report</code>, a machine
          reports which settings it has applied.
        </p>
      )}
      {prefixes.map((prefix, at) => (
        <PrefixView
          key={prefix}
          id={`rollout-${at}`}
          prefix={prefix}
          reports={reports?.filter((report) => report.prefix === prefix) ?? []}
        />
      ))}
    </>
  );
}
