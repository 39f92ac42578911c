// Asks the operator to confirm an action, and reports its result.
import { $, element, prose } from "./format.js";

const NOTICE_MS = 6000;
let noticeTimer = null;

export function notify(message, kind = "good") {
  clearTimeout(noticeTimer);
  $("notice").replaceChildren(element("p", { class: kind }, ...prose(message)));
  noticeTimer = setTimeout(() => $("notice").replaceChildren(), NOTICE_MS);
}

// Show a confirmation. `run` gets the text of the optional `field`, and returns the message for success.
// The dialog stays open and shows the error if `run` throws.
export function confirmAction({ title, lines, button, field = "", run }) {
  $("confirm-title").textContent = title;
  $("confirm-text").replaceChildren(...lines.filter(Boolean).map((line) => (line instanceof Node ? line : element("p", {}, line))));
  $("confirm-label").hidden = !field;
  $("confirm-label").firstElementChild.textContent = field;
  $("confirm-input").value = $("confirm-error").textContent = "";
  $("confirm-yes").textContent = button;
  let running = false;
  $("confirm-form").onsubmit = async (event) => {
    event.preventDefault();
    if (running) return;
    running = true;
    try {
      notify(await run($("confirm-input").value));
      $("confirm").close();
      dispatchEvent(new Event("cluster-changed"));
    } catch (error) {
      $("confirm-error").replaceChildren(...prose(error.message));
    }
    running = false;
  };
  $("confirm").showModal();
}

$("confirm-no").addEventListener("click", () => $("confirm").close());
