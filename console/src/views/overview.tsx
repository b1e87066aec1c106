/** The first page: the load of each API, the members, and the last hour of the cluster. */
import { APIS, type Api, serversOf } from "../apis";
import { figure, overview } from "../cluster";
import * as format from "../format";
import { largest, pollTimeline, type Sample, STEP_SECONDS, seriesOf, sum, timeline } from "../timeline";
import { Chart } from "./chart";
import { Staleness, useLoaded } from "./loading";
import { MembersView } from "./members";
import { Section } from "./parts";

function ApiCard({ api, index }: { api: Api; index: number }) {
  const [server] = serversOf(overview.value, api);
  const requests = seriesOf(timeline.value, (sample) => sample.requests[index], sum);
  return (
    <li class={`panel api ${api.id}`}>
      <h2>
        <a href={`#/${api.view}`}>{api.name}</a>
        <span class="faint">
          {server ? format.plural(figure(server, api.entries) ?? 0, api.noun) : "not enabled"}
        </span>
      </h2>
      {server && <Chart title="Requests" series={requests} format={format.perSecond} tone={api.id} />}
    </li>
  );
}

export function OverviewPage() {
  const loaded = useLoaded(pollTimeline, [], { everyMs: STEP_SECONDS * 1000 });
  const highest = (value: (sample: Sample) => number | undefined) => seriesOf(timeline.value, value, largest);
  const events = seriesOf(timeline.value, (sample) => sample.events, sum);
  return (
    <>
      <ul class="apis" aria-label="APIs">
        {overview.value && APIS.map((api, index) => <ApiCard key={api.id} api={api} index={index} />)}
      </ul>
      <MembersView />
      <Section id="rates" title="Whole cluster">
        <Staleness of={loaded} hasData />
        <div class="charts">
          <Chart title="Writes, all APIs" series={highest((it) => it.writes)} format={format.perSecond} />
          <Chart title="Watch events" series={events} format={format.perSecond} />
          <Chart
            title="Slowest log flush, p99"
            series={highest((it) => it.flushMs)}
            format={format.milliseconds}
          />
          <Chart title="Highest memory" series={highest((it) => it.memoryBytes)} format={format.bytes} />
        </div>
      </Section>
    </>
  );
}
