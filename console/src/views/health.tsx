/** The health of the cluster, and the steps that fix a problem. */
import { failures, overview } from "../cluster";
import { moving } from "../failover";
import { healthOf, nameOf } from "../health";
import { Command } from "./parts";

const SIGNS = { good: "✓", warning: "!", bad: "✕" };

/** The number of consecutive failures before the page reports them. An election takes a second or two. */
const FAILURES_SHOWN = 2;

/** On the overview, the sentence is the title. Other pages show it only if there is a problem. */
export function HealthView({ isTitle }: { isTitle: boolean }) {
  const Heading = isTitle ? "h1" : "h2";
  const found = overview.value;
  if (failures.value >= FAILURES_SHOWN || found === undefined) {
    const own = found?.members.find((member) => member.id === found.member_id);
    const text = found
      ? `${own ? nameOf(own) : "The member"}, which serves this page, does not respond.`
      : failures.value === 0
        ? "Loading…"
        : "The member does not respond.";
    return (
      <section class={`health ${failures.value === 0 ? "" : "bad"}`} aria-label="Health">
        <div role="status">
          <Heading>{text}</Heading>
        </div>
        {found && <Others />}
      </section>
    );
  }
  const { level, sentence, steps } = healthOf(found);
  if (level === "good" && !isTitle) {
    return null;
  }
  return (
    <section class={`health ${level}`} aria-label="Health">
      <div role="status">
        <Heading>
          <span class="sign" aria-hidden="true">
            {SIGNS[level]}
          </span>
          {sentence}
        </Heading>
      </div>
      {isTitle && steps.length > 0 && (
        <ol class="steps">
          {steps.map(({ text, command }) => (
            <li key={text}>
              {text} {command && <Command text={command} />}
            </li>
          ))}
        </ol>
      )}
    </section>
  );
}

/** Links to the console of the other members. */
function Others() {
  const found = overview.value;
  const others = found?.members.filter((member) => member.id !== found.member_id && member.client_urls[0]);
  if (!others?.length) {
    return <p>The page tries again every few seconds.</p>;
  }
  return (
    <p>
      {moving.value ? "Looking for another member. " : "Continue on another member: "}
      {others.map((member) => (
        <a key={member.id} class="other" href={`${member.client_urls[0]}/console/${location.hash}`}>
          {nameOf(member)}
        </a>
      ))}
    </p>
  );
}
