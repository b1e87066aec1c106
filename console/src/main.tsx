/** The console of a Quorate cluster. Everything on the page comes from the member that serves it. */
import { type ComponentChildren, render } from "preact";
import { useEffect } from "preact/hooks";
import { needsLogin } from "./api";
import { APIS } from "./apis";
import { isEditing, isPageStale, overview, user, watchCluster } from "./cluster";
import type { Draft } from "./drafts";
import { followCluster } from "./failover";
import { view } from "./route";
import { followSessions } from "./session";
import { guardPage, QuestionDialog, Tray } from "./views/action";
import { ApiPage } from "./views/api";
import { CoordinationPage } from "./views/coordination";
import { DynamoDbPage } from "./views/dynamodb";
import { HealthView } from "./views/health";
import { KeysPage } from "./views/keys";
import { refreshes } from "./views/loading";
import { LoginView } from "./views/login";
import { Navigation } from "./views/navigation";
import { Outage } from "./views/outage";
import { OverviewPage } from "./views/overview";
import { RedisPage } from "./views/redis";
import { RolloutPage } from "./views/rollout";
import { UsersPage } from "./views/users";
import { ZooKeeperPage } from "./views/zookeeper";

const PAGES = new Map<string, () => ComponentChildren>([
  ["keys", KeysPage],
  ["redis", RedisPage],
  ["zookeeper", ZooKeeperPage],
  ["dynamodb", DynamoDbPage],
  ["leases", CoordinationPage],
  ["rollouts", RolloutPage],
  ["users", UsersPage],
]);

/** The page of the current address. Unknown addresses show the overview. */
function currentPage(): string {
  const name = ["key", "prefix"].includes(view.value) ? "keys" : view.value;
  return PAGES.has(name) ? name : "";
}

function resume({ address }: Draft): void {
  isEditing.value = true;
  location.assign(address);
}

function App() {
  const name = currentPage();
  useEffect(() => scrollTo({ top: 0 }), [name]);
  if (needsLogin.value) {
    return (
      <main class="alone">
        <LoginView />
      </main>
    );
  }
  const Page = PAGES.get(name) ?? OverviewPage;
  const api = APIS.find((it) => it.view === name);
  return (
    <div class={isPageStale.value ? "frame outdated" : "frame"}>
      <Navigation current={name} />
      {/* The key discards what the previous user has read. */}
      <main key={user.value ?? ""}>
        {isPageStale.value ? <Outage isTitle={name === ""} /> : <HealthView isTitle={name === ""} />}
        {api ? (
          <ApiPage api={api}>
            <Page />
          </ApiPage>
        ) : (
          <Page />
        )}
        <footer class="faint">
          Cluster {overview.value?.cluster_id} · <a href="licenses.txt">Licenses</a>
        </footer>
      </main>
      <Tray resume={resume} />
      <QuestionDialog />
    </div>
  );
}

render(<App />, document.getElementById("app") as HTMLElement);
guardPage();
followSessions();
watchCluster(() => (refreshes.value += 1));
followCluster();
