/** The login form, which is shown if authentication is enabled. */
import { useComputed } from "@preact/signals";
import { get, needsLogin, post, sessions } from "../api";
import { failures, POLL_MS, poll } from "../cluster";
import { type LoginStatus, outageOf } from "../health";
import { isLogoutIncomplete, logOut, logout } from "../session";
import { ActionStatus, useAction } from "./action";
import { useLoaded } from "./loading";

async function logIn(fields: FormData): Promise<string> {
  await post("login", { name: fields.get("name"), password: fields.get("password") });
  sessions.value += 1;
  logout.dismiss();
  // Learn who the user is before any view is shown.
  await poll();
  if (needsLogin.peek()) {
    throw new Error(
      "The password was accepted, but the next request failed. Does the browser accept cookies?",
    );
  }
  return "";
}

export function LoginView() {
  const action = useAction();
  const message = useComputed(() => (action.isBusy ? "" : action.outcome.value.text));
  const { value: status } = useLoaded(() => get<LoginStatus>("status"), [], { everyMs: POLL_MS });
  const outage =
    failures.value > 0
      ? "This member does not respond. Wait, or try another one."
      : status && outageOf(status);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    action.run({ name: "Log in", isHarmless: true, work: () => logIn(fields) });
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
      <ActionStatus of={action.isBusy ? action : logout} />
      {isLogoutIncomplete() && (
        <button type="button" onClick={logOut}>
          Finish the logout
        </button>
      )}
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
