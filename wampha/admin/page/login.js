// The login form, and the operator's name and rights. The page only hides forbidden actions; the node enforces the rights.
import { get, hasToken, post, setToken } from "./api.js";
import { notify } from "./dialogs.js";
import { $ } from "./format.js";

const ENDED = "wampha-login-ended"; // in sessionStorage, until the reloaded page has reported that

export const login = { configured: false, public_overview: true, refusal: null, operator: null }; // as in GET /login
export let loginLoaded = false;
let isLoggingOut = false;
export const mayAct = () => login.operator?.access === "act";
export const isConfined = () => Boolean(login.operator?.confined_to); // it sees one realm, and not the cluster
// Omit the realm for an action on the whole cluster.
export const mayActIn = (realm) => mayAct() && [undefined, realm].includes(login.operator.confined_to);

function setOperator(operator) {
  login.operator = operator;
  $("operator").hidden = !operator;
  $("operator-name").textContent = operator?.name ?? "";
  $("operator-access").textContent = `${mayAct() ? "may act" : "read only"}${isConfined() ? ` in realm ${operator.confined_to}` : ""}`;
  if (operator) $("login-ended").hidden = true;
  $("log-out").hidden = !hasToken(); // `wampha dev` needs no login
  $("log-in").hidden = Boolean(operator) || !login.configured || !login.public_overview;
  dispatchEvent(new Event("login-changed"));
}

export async function loadLogin() {
  Object.assign(login, await get("login"));
  // A proxy on the node's machine may serve this page without TLS, which only the browser notices.
  const refusal = login.refusal ?? (isSecureContext ? null : "This page was loaded without HTTPS, so it sends no password.");
  $("login-fields").disabled = Boolean(refusal);
  $("login-name").required = $("login-hint").hidden = !login.tokens;
  $("login-secret").textContent = login.tokens ? "Password or token" : "Password";
  $("login-error").textContent = refusal ?? "";
  $("login-ended").hidden = !(hasToken() || ENDED in sessionStorage);
  sessionStorage.removeItem(ENDED);
  if (!login.operator) setToken(null);
  setOperator(login.operator);
  loginLoaded = true;
}

// Ask if the login is still valid. Other requests may not reveal its end, because a public overview needs no login.
export async function checkLogin() {
  const hadToken = hasToken();
  const { operator } = await get("login");
  if (hadToken && !operator) onLoginEnded();
}

$("login-form").addEventListener("submit", async (event) => {
  event.preventDefault();
  $("login-error").textContent = "";
  try {
    const { token, operator } = await post("login", {}, JSON.stringify({ authid: $("login-name").value, ticket: $("login-password").value }));
    setToken(token);
    setOperator(operator);
    $("main").focus({ preventScroll: true });
  } catch (error) {
    $("login-error").textContent = error.message;
  }
  $("login-password").value = "";
});

// Drop the token and reload the page, which clears all data that the operator has seen.
function forget() {
  setToken(null);
  location.reload();
}

function onLoginEnded() {
  if (hasToken() && !isLoggingOut) sessionStorage.setItem(ENDED, "");
  forget();
}

$("log-out").addEventListener("click", async () => {
  isLoggingOut = true;
  try {
    await post("logout");
    forget();
  } catch (error) {
    isLoggingOut = false;
    notify(`You may still be logged in, so log out again. ${error.message}`, "bad");
  }
});
addEventListener("login-ended", () => loginLoaded && onLoginEnded());
