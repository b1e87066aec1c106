/** The health of the cluster: the members' notices, each with its next step. */
import { lacksLeader, type Notice, overview, ownMember } from "../cluster";
import { healthOf, sentenceOf } from "../health";
import { OtherConsoles } from "./outage";
import { Command } from "./parts";

const SIGNS = { good: "✓", warning: "!", bad: "✕" };

/** On the overview, the worst notice is the title. Other pages leave out the remedies. */
export function HealthView({ isTitle }: { isTitle: boolean }) {
  const Heading = isTitle ? "h1" : "h2";
  const found = overview.value;
  if (found === undefined) {
    return (
      <section class="health" aria-label="Health">
        <div role="status">
          <Heading>Loading…</Heading>
        </div>
      </section>
    );
  }
  const { level, sentence } = healthOf(found);
  if (level === "good" && !isTitle) {
    return null;
  }
  const [worst, ...others] = found.notices;
  const name = ownMember.value?.name ?? "";
  const isOutOfService = found.notices.some((it) => it.is_critical && it.members.join() === name);
  return (
    <section class={`health ${level}`} aria-label="Health">
      <div role="status">
        <Heading>
          <span class="sign" aria-hidden="true">
            {SIGNS[level]}
          </span>
          <span>{sentence}</span>
        </Heading>
      </div>
      {isTitle && worst && <Remedy notice={worst} />}
      {others.length > 0 && (
        <ul class="notices">
          {others.map((notice) => (
            <li key={sentenceOf(notice)}>
              <strong>{sentenceOf(notice)}</strong>
              {isTitle && <Remedy notice={notice} />}
            </li>
          ))}
        </ul>
      )}
      {!isTitle && lacksLeader.value && (
        <p>What you see may be stale: without a leader, {name} gets no changes.</p>
      )}
      {!isTitle && worst && (
        <p>
          <a href="#/">{others.length > 0 ? "The next steps" : "The next step"}</a>
        </p>
      )}
      {isOutOfService && <OtherConsoles />}
    </section>
  );
}

function Remedy({ notice: { remedy, command } }: { notice: Notice }) {
  return remedy === "" ? null : (
    <p>
      <WithCode text={remedy} />
      {command === "" ? "." : " "}
      {command !== "" && <Command text={command} />}
    </p>
  );
}

/** Shows what stands between backticks as code. */
function WithCode({ text }: { text: string }) {
  return <>{text.split("`").map((part, at) => (at % 2 === 0 ? part : <code key={part}>{part}</code>))}</>;
}
