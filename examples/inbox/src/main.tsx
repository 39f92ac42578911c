import { Client } from "@wampha/client";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";

import { Inbox } from "./Inbox";
import { loadUser, onError, token } from "./login";
import { Welcome } from "./Welcome";
import "./style.css";

const user = await loadUser().catch((error: Error) => error);
history.replaceState(null, "", "/");

const root = createRoot(document.getElementById("root")!);
if (!user || user instanceof Error) {
  root.render(<StrictMode><Welcome problem={user?.message} /></StrictMode>);
} else {
  const client = new Client({ urls: import.meta.env.VITE_URLS.split(","), realm: "inbox", shuffle: true, token, onError });
  root.render(<StrictMode><Inbox client={client} /></StrictMode>);
}
