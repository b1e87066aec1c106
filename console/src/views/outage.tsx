/** The banner of a page whose member does not respond, and links to the consoles of the other members. */

import { messageOf } from "../api";
import { failures, type Member, overview, ownMember, polls } from "../cluster";
import { hasConsole } from "../failover";
import { sentence, timeOfDay } from "../format";
import { nameOf } from "../health";
import { addressAt } from "../session";
import { useLoaded } from "./loading";

/** A link to the same view on `member`, unless that turns out to have no console. */
export function ConsoleLink({ member, text = nameOf(member) }: { member: Member; text?: string }) {
  const [url] = member.client_urls;
  const { value: isThere } = useLoaded(async () => url !== undefined && hasConsole(url), [url]);
  return url === undefined || isThere === false ? (
    <span class="other faint">{text} (no console)</span>
  ) : (
    <a class="other" href={addressAt(url)}>
      {text}
    </a>
  );
}

/** Links to the consoles of the other members. */
export function OtherConsoles() {
  const own = ownMember.value;
  const others = overview.value?.members.filter((member) => member !== own && member.client_urls[0]) ?? [];
  return others.length === 0 ? null : (
    <p>
      Continue on another member:{" "}
      {others.map((member) => (
        <ConsoleLink key={member.id} member={member} />
      ))}
    </p>
  );
}

/** Takes the place of the health banner, which would describe the past. */
export function Outage({ isTitle }: { isTitle: boolean }) {
  const Heading = isTitle ? "h1" : "h2";
  const { error, loadedAtMs } = polls.state.value;
  const own = ownMember.value;
  const subject = own ? `${nameOf(own)}, which serves this page,` : "The member";
  const isDown = failures.value > 0;
  return (
    <section class={`health outage ${isDown ? "bad" : "warning"}`} aria-label="Health">
      <div role="status">
        <Heading>
          <span class="sign" aria-hidden="true">
            {isDown ? "✕" : "!"}
          </span>
          {subject} {isDown ? "does not respond." : "is late with the state of the cluster."}
        </Heading>
      </div>
      <p>
        {!isDown && error !== undefined && `${sentence(messageOf(error))} `}
        {own && loadedAtMs && `What you see is stale: it is from ${timeOfDay(loadedAtMs)} or earlier. `}
        The page keeps trying.
      </p>
      <OtherConsoles />
    </section>
  );
}
