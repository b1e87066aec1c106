/**
 * Ends sessions. A browser has a cookie for each host name, so a move to another member leaves a session behind. The
 * page takes its *handle* along: a text that can end that session at any member, and permits nothing else.
 *
 * A session that was left behind ends as soon as the page has a new one, and otherwise with the logout.
 */
import { effect } from "@preact/signals";
import { Action, Failure } from "./action";
import { ApiError, get, messageOf, needsLogin, post, sessions } from "./api";
import { isEditing, overview, poll, user } from "./cluster";
import { discardDrafts } from "./drafts";
import { sentence } from "./format";

const STORED = "quorate-sessions";

/** The oldest handles are dropped beyond this total length, because the member accepts 4 KiB. */
const HANDLES_LENGTH_MAX = 3500;

/** The handles of all sessions that may be alive. They are stored, so that other tabs and reloads know them. */
let handles: string[] = [];

/** The handle of the session in this host's cookie. */
let own: string | undefined;

const parse = (text: string | null): string[] => text?.match(/[\w-]{64,}/g) ?? [];

function known(): string[] {
  try {
    handles = [...new Set([...handles, ...parse(localStorage.getItem(STORED))])];
  } catch {
    // The browser denies this page its storage.
  }
  return handles;
}

function remember(all: string[]): void {
  handles = [...new Set(all)];
  while (handles.join().length > HANDLES_LENGTH_MAX) {
    handles.shift();
  }
  try {
    localStorage.setItem(STORED, handles.join());
  } catch {
    // The handles then last as long as the page.
  }
}

async function end(ended: string[]): Promise<void> {
  if (ended.length > 0) {
    await post("end-sessions", { handles: ended });
    remember(known().filter((handle) => !ended.includes(handle)));
  }
}

/** The logout. It outlives the views, because the login form shows its outcome. */
export const logout = new Action();

export const isLogoutIncomplete = (): boolean => logout.outcome.value.state === "unknown";

async function runLogout(work: () => Promise<void>): Promise<void> {
  const explain = (error: unknown) => {
    const text = `The logout is incomplete, so your session may still be valid. ${sentence(messageOf(error))}`;
    throw new Failure("unknown", text);
  };
  await logout.run({
    name: "Log out",
    // It changes no data, and must not keep the page from moving to a member that responds.
    isHarmless: true,
    work: () => work().then(() => "You are logged out.", explain),
  });
}

async function endAll(): Promise<void> {
  isEditing.value = false;
  const others = known().filter((handle) => handle !== own);
  // If this attempt removes the cookie and then fails, the next one needs the handle.
  const current = own;
  own = undefined;
  const [cookie, rest] = await Promise.allSettled([post("logout", {}), end(others)]);
  // A member that responds removes the cookie, even if it cannot end the token.
  if (cookie.status === "fulfilled" || cookie.reason instanceof ApiError) {
    sessions.value += 1;
    // Clear the data, because the next user may have other permissions.
    overview.value = undefined;
    needsLogin.value = true;
  }
  for (const result of [cookie, rest]) {
    if (result.status === "rejected") {
      throw result.reason;
    }
  }
  remember(known().filter((handle) => handle !== current));
}

/** Ends this browser's sessions at every member. */
export async function logOut(): Promise<void> {
  if (await discardDrafts()) {
    await runLogout(endAll);
  }
}

/** The address of this view at the member with the client URL `url`. That page continues an incomplete logout. */
export function addressAt(url: string): string {
  const isLeaving = logout.isBusy || isLogoutIncomplete();
  const query = known().length > 0 ? `?${isLeaving ? "logout" : "sessions"}=${known().join()}` : "";
  return `${url}/console/${query}${location.hash}`;
}

/** Takes over the handles in the address. */
function arrive(): void {
  const query = new URLSearchParams(location.search);
  const leaving = parse(query.get("logout"));
  remember([...known(), ...parse(query.get("sessions")), ...leaving]);
  if (query.has("logout") || query.has("sessions")) {
    history.replaceState(null, "", location.pathname + location.hash);
  }
  if (leaving.length > 0) {
    // Any site can link here, so end only the sessions that the address names.
    runLogout(() => end(leaving).then(poll));
  }
}

/** Learns the handle of the current session, and ends the earlier ones. */
async function adopt(): Promise<void> {
  // Another tab may log in meanwhile. Its session is not an earlier one.
  const earlier = known();
  const session = sessions.peek();
  const { handle } = await get<{ handle: string | null }>("session");
  if (handle !== null && session === sessions.peek()) {
    own = handle;
    remember([...known(), handle]);
    // After a failure the handles stay known, so the logout tries again, and reports it.
    await end(earlier.filter((it) => it !== handle)).catch(() => undefined);
  }
}

/** Keeps track of the sessions for as long as the page is open. */
export function followSessions(): void {
  arrive();
  let adopted: string | undefined;
  let editor: string | null | undefined;
  effect(() => {
    // Reading the overview repeats a failed attempt after the next poll.
    const name = overview.value?.user;
    const session = `${sessions.value} ${name}`;
    if (name && session !== adopted) {
      adopted = session;
      adopt().catch(() => {
        adopted = undefined;
      });
    }
  });
  effect(() => {
    if (user.value !== undefined && user.value !== editor) {
      if (editor !== undefined) {
        isEditing.value = false;
      }
      editor = user.value;
    }
  });
  // *Back* may restore the page from memory, with the data of a user who has logged out since.
  addEventListener("pageshow", (event) => event.persisted && user.peek() && location.reload());
}
