/** The login form, which is shown if authentication is enabled. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { get, messageOf, needsLogin, post, sessions } from "../api";
import { overview, POLL_MS, poll } from "../cluster";
import { type LoginStatus, outageOf } from "../health";

/** The status of the cluster, which needs no login. It is undefined while the member does not respond. */
function useStatus(): LoginStatus | undefined {
  const status = useSignal<LoginStatus | undefined>(undefined);
  useEffect(() => {
    const read = async () => {
      status.value = await get<LoginStatus>("status").catch(() => undefined);
    };
    read();
    const timer = setInterval(() => document.hidden || read(), POLL_MS);
    return () => clearInterval(timer);
  }, []);
  return status.value;
}

export function LoginView() {
  const message = useSignal("");
  const status = useStatus();
  const outage = status && outageOf(status);
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    message.value = "";
    try {
      await post("login", { name: fields.get("name"), password: fields.get("password") });
      sessions.value += 1;
      // Learn who the user is before any view is shown.
      await poll();
    } catch (error) {
      message.value = messageOf(error);
    }
  };
  return (
    <form class="login panel" onSubmit={submit}>
      <img src="icon.svg" alt="" width="44" height="44" />
      <h1>Log in to Quorate</h1>
      <p class="faint">
        {status ? `Cluster ${status.cluster_id}, member ${status.name}` : "Waiting for the member."}
      </p>
      <p role="alert" class="error">
        {outage ?? message.value}
      </p>
      <label>
        User name
        <input name="name" required autocomplete="username" autocapitalize="none" spellcheck={false} />
      </label>
      <label>
        Password
        <input name="password" type="password" required autocomplete="current-password" />
      </label>
      <button type="submit" class="primary" disabled={outage !== undefined}>
        Log in
      </button>
    </form>
  );
}

/** Ends the session. The member removes the cookie even if it cannot end the token. */
export async function logOut(): Promise<void> {
  try {
    await post("logout", {});
  } catch (error) {
    alert(`The session may stay valid until it expires: ${messageOf(error)}`);
  }
  sessions.value += 1;
  // Clear the data, because the next user may have other permissions.
  overview.value = undefined;
  needsLogin.value = true;
}
