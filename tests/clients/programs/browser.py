"""Run a program from this directory in Chromium, on a page served from the router's host.

LIBRARY is `autobahn` or `wampy`. The page loads the library's published browser bundle.
"""

from __future__ import annotations

import json
import sys
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[2]))

from harness import library, name, on_again, serializer, tell, ticket, transport, url  # noqa: E402

from tests.support.browser import browser  # noqa: E402 - the folder comes first

MODULES = HERE.parents[1] / "integration/js/node_modules"
SCRIPTS = {
    "autobahn": [MODULES / "autobahn-browser/autobahn.min.js"],
    # The second file has the serializers, but not the client.
    "wampy": [MODULES / "wampy/dist/browser/wampy.min.js", MODULES / "wampy/dist/browser/wampy-all.min.js"],
}[library] + [HERE / f"{library}.js"]
LIBRARY = {
    "autobahn": "autobahn",
    "wampy": "{Wampy, serializers: {json: JsonSerializer, msgpack: MsgpackSerializer, cbor: CborSerializer}}",
}[library]
WAY = {"transport": transport, "serializer": serializer, "url": url, "name": name, "ticket": (ticket or [None])[0]}
PAGE = f"""<!doctype html><meta charset=utf-8><link rel=icon href=data:,><title>client</title>
{"".join(f"<script src=/{number}></script>" for number in range(len(SCRIPTS)))}
<script>
  const said = [];
  const nap = () => {{
    const request = new XMLHttpRequest();
    request.open("GET", "/nap", false); // the page stands still meanwhile
    request.send();
  }};
  let again;
  let wake = () => {{}};
  const listen = async () => {{ // returns the next lines, or none after a short time
    if (!said.length) await new Promise((done) => {{ wake = done; setTimeout(done, 500); }});
    return said.splice(0);
  }};
  const tell = (...words) => {{ said.push(words.join(" ")); wake(); }};
  const harness = {{ tell, nap, onAgain: (run) => {{ again = run; }} }};
  {library}Program({LIBRARY}, {json.dumps(WAY)}, harness);
</script>"""


class Files(BaseHTTPRequestHandler):
    """A handler that serves the page, its scripts, and a delayed response."""

    def do_GET(self):
        if self.path == "/nap":
            time.sleep(0.2)
        answers = {"/": PAGE.encode(), "/nap": b""}
        self.send_response(200)
        self.send_header("Content-Type", "text/html" if self.path == "/" else "text/javascript")
        self.end_headers()
        self.wfile.write(answers[self.path] if self.path in answers else SCRIPTS[int(self.path[1:])].read_bytes())

    def log_message(self, *_):
        pass


with (
    ThreadingHTTPServer((urlsplit(url).hostname, 0), Files) as server,
    tempfile.TemporaryDirectory() as folder,
    browser(Path(folder)) as tab,
    tab() as page,
):
    threading.Thread(target=server.serve_forever, daemon=True).start()
    page.show(f"http://{urlsplit(url).hostname}:{server.server_port}/")
    page.wait_for("said")
    asked, ended = threading.Event(), threading.Event()
    on_again(asked.set, ended.set)
    while not ended.is_set():
        for line in [*page.value("listen()"), *page.complaints]:
            tell(line)
        page.complaints.clear()
        if asked.is_set():
            asked.clear()
            page.value("void again()")
