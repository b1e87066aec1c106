/** The frame of an API's page: its figures, or how to enable it. */
import type { ComponentChildren } from "preact";
import { type Api, factsOf, serversOf, serves } from "../apis";
import { overview, ownMember } from "../cluster";
import { refreshes } from "./loading";
import { ConsoleLink } from "./outage";
import { Command, Facts, PageHeader } from "./parts";

const EXAMPLE_URLS: Record<string, string> = {
  redis: "redis://127.0.0.1:6379",
  zookeeper: "zookeeper://127.0.0.1:2181",
  dynamodb: "http://127.0.0.1:8000",
};

export function RefreshButton() {
  return (
    <button type="button" onClick={() => (refreshes.value += 1)}>
      Refresh
    </button>
  );
}

export function ApiPage({ api, children }: { api: Api; children: ComponentChildren }) {
  const own = ownMember.value;
  const isServed = own !== undefined && serves(own, api);
  return (
    <>
      <PageHeader title={api.name}>
        <Facts facts={factsOf(overview.value, api)} class="figures" />
        {isServed && api.id !== "etcd" && <RefreshButton />}
      </PageHeader>
      {isServed ? children : own && <NotServed api={api} />}
    </>
  );
}

function NotServed({ api }: { api: Api }) {
  const others = serversOf(overview.value, api).filter((member) => member.client_urls[0]);
  return (
    <section class="panel empty">
      <h2>This member does not serve {api.name}</h2>
      <p>
        To enable it, start the member with{" "}
        <Command text={`--quorate-${api.id}-urls=${EXAMPLE_URLS[api.id]}`} />
      </p>
      {others.length > 0 && (
        <p>
          Or continue on a member that does:{" "}
          {others.map((member) => (
            <ConsoleLink key={member.id} member={member} />
          ))}
        </p>
      )}
    </section>
  );
}
