/** The links to all pages, the switch for editing, and the logout. */
import { APIS, type Api, serversOf } from "../apis";
import { readableText } from "../bytes";
import { figure, isEditing, overview, user } from "../cluster";
import { compact } from "../format";
import { logOut, logout } from "../session";
import { ActionStatus } from "./action";

/** The paths of the icons, in a box of 16 by 16. */
const ICONS: Record<string, string> = {
  "": "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
  leases: "M3.5 7.5h9v6h-9zM5.5 7.5v-2.5a2.5 2.5 0 0 1 5 0v2.5",
  rollouts: "M2 4.5l1.5 1.5 2.5-3M8.5 4.5h5.5M2 11.5l1.5 1.5 2.5-3M8.5 11.5h5.5",
  users: "M8 2.5a2.5 2.5 0 1 0 .01 0M3 13.5a5 4 0 0 1 10 0",
};

function Link({ view, name, current, api }: { view: string; name: string; current: string; api?: Api }) {
  const [server] = api ? serversOf(overview.value, api) : [];
  const entries = api && server && figure(server, api.entries);
  return (
    <a href={`#/${view}`} aria-current={view === current ? "page" : undefined}>
      {api ? (
        <span class={`dot ${api.id}`} />
      ) : (
        <svg viewBox="0 0 16 16" aria-hidden="true">
          <path d={ICONS[view]} />
        </svg>
      )}
      {name}
      {api && overview.value && (
        <span class="amount" aria-hidden="true">
          {entries === undefined ? "off" : compact(entries)}
        </span>
      )}
    </a>
  );
}

export function Navigation({ current }: { current: string }) {
  return (
    <header class="side">
      <a class="brand" href="#/">
        <img src="icon.svg" alt="" width="26" height="26" /> Quorate
      </a>
      <nav aria-label="Pages">
        <Link view="" name="Overview" current={current} />
        <p class="group">Data</p>
        {APIS.map((api) => (
          <Link key={api.id} view={api.view} name={api.name} current={current} api={api} />
        ))}
        <p class="group">Cluster</p>
        <Link view="leases" name="Locks and leases" current={current} />
        <Link view="rollouts" name="Rollouts" current={current} />
        <Link view="users" name="Users and roles" current={current} />
      </nav>
      <div class="session">
        <label class="switch">
          <input
            type="checkbox"
            checked={isEditing.value}
            onChange={(event) => (isEditing.value = event.currentTarget.checked)}
          />
          Editing
        </label>
        {user.value && (
          <button type="button" class="quiet" disabled={logout.isBusy} onClick={logOut}>
            Log out {readableText(user.value)}
          </button>
        )}
        {logout.outcome.value.state !== "done" && <ActionStatus of={logout} />}
      </div>
    </header>
  );
}
