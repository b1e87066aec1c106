/** The login form, which is shown if authentication is enabled. */
import { useSignal } from "@preact/signals";
import { needsLogin, post } from "../api";
import { overview } from "../cluster";

export function LoginView() {
  const message = useSignal("");
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    try {
      await post("login", { name: fields.get("name"), password: fields.get("password") });
      needsLogin.value = false;
    } catch (error) {
      message.value = error instanceof Error ? error.message : String(error);
    }
  };
  return (
    <form class="login" onSubmit={submit}>
      <h1>Log in</h1>
      <p>Log in as a user of the cluster, as with quoratectl.</p>
      <label>
        User name
        <input name="name" required autocomplete="username" autocapitalize="none" spellcheck={false} />
      </label>
      <label>
        Password
        <input name="password" type="password" required autocomplete="current-password" />
      </label>
      <p role="alert" class="error">
        {message.value}
      </p>
      <button type="submit">Log in</button>
    </form>
  );
}

/** Ends the session in this browser. */
export async function logOut(): Promise<void> {
  await post("logout", {});
  // Clear the data, because the next user may have other permissions.
  overview.value = undefined;
  needsLogin.value = true;
}
