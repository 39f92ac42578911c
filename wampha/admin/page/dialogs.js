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
// The dialog stays open and shows the error if `run` throws. If it was closed meanwhile, a notice shows the error.
export function confirmAction({ title, lines, button, field = "", run }) {
  if ($("confirm").open) return; // the operator may be about to confirm the question that is there
  $("confirm-title").textContent = title;
  $("confirm-text").replaceChildren(...lines.filter(Boolean).map((line) => (line instanceof Node ? line : element("p", {}, line))));
  $("confirm-label").hidden = !field;
  $("confirm-label").firstElementChild.textContent = field;
  $("confirm-input").value = $("confirm-error").textContent = "";
  $("confirm-yes").textContent = button;
  let running = false;
  const isShown = () => $("confirm").open && $("confirm-form").onsubmit === submit;
  async function submit(event) {
    event.preventDefault();
    if (running) return;
    running = true;
    try {
      notify(await run($("confirm-input").value));
      if (isShown()) $("confirm").close();
      dispatchEvent(new Event("cluster-changed"));
    } catch (error) {
      if (isShown()) $("confirm-error").replaceChildren(...prose(error.message));
      else notify(`${title} ${error.message}`, "bad");
    }
    running = false;
  }
  $("confirm-form").onsubmit = submit;
  $("confirm").showModal();
}

function ignore(event) {
  event.preventDefault();
  event.stopPropagation();
}

// A double click or a held Enter key acts once. It would otherwise repeat an action, or confirm the dialog that it has opened.
addEventListener("click", (event) => event.detail > 1 && event.target.closest("button, dialog") && ignore(event), { capture: true });
addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && !event.target.matches("textarea") && ignore(event), { capture: true });

$("confirm-no").addEventListener("click", () => $("confirm").close());
addEventListener("popstate", () => $("confirm").close());
