"""Generate docs/reference/api-javascript.md from the JavaScript client's source, with TypeDoc: `make reference`."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tools.docs.api_links import LINKS

_ROOT: Final = Path(__file__).parents[2]
PAGE: Final = _ROOT / "docs/reference/api-javascript.md"
_TYPEDOC: Final = _ROOT / "tools/docs/typedoc"
_PUBLIC_MODULES: Final = ("autobahn", "cbor", "client", "index", "opentelemetry", "types", "values")
_HEAD: Final = """\
# JavaScript API

This page lists the exports of `@wampha/client`. `tracing` and `TracingOptions` come from
`@wampha/client/opentelemetry`, `cbor` from `@wampha/client/cbor`, and `install` and `AutobahnOptions` from
`@wampha/client/autobahn`. Most programs need only the [client](#client) and its [options](#clientoptions).
`make reference` generates the page from the source.

The [library's page](../../clients/js/README.md) has the installation and a first program.
The page [Wampha's libraries](client-packages.md) has the rules for failovers, timeouts and
[`serve`](client-packages.md#serve).

In TypeScript, you can describe your topics and procedures in an [`Api`](#api) type, and write `new Client<Api>(...)`.
The compiler then checks arguments and results. For example, it requires the `args` of `call` if the procedure needs
an argument. Helper types in the signatures below, such as `Signature` and `Part`, only serve these checks.
"""


def stamp() -> str:
    """Return a comment with the digest of the built package's public types and their comments.

    With it, a test notices an outdated page without installing and running TypeDoc.
    """
    digest = hashlib.sha256()
    for name in _PUBLIC_MODULES:
        digest.update((_ROOT / f"clients/js/dist/commonjs/{name}.d.ts").read_text().encode())
    return f"<!-- digest of the types: {digest.hexdigest()} -->\n"


def page() -> str:
    with TemporaryDirectory() as directory:
        subprocess.run([_TYPEDOC / "node_modules/.bin/typedoc", "--out", directory], cwd=_TYPEDOC, check=True)
        body = Path(directory, "README.md").read_text()
    return "\n".join([_HEAD, body, LINKS, stamp()])


if __name__ == "__main__":
    PAGE.write_text(page())
    print(f"written: {PAGE}")
