"""Load the public WebSocket test cases from `autobahntestsuite`, which is written for Python 2."""

from __future__ import annotations

import re
import sys
from importlib.machinery import FileFinder, SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import CodeType
from typing import Any, Final

FOLDER: Final = Path(__file__).parents[2] / ".venv-websocket" / "autobahntestsuite" / "case"
_NAME: Final = "websocket_cases"
# Rewrites for Python 3. They keep what the cases send and expect. Bytes are strings of U+0000 to U+00FF.
_CHANGES: Final = {
    r"^from case9_9_1 .*": "",  # not used in `Cases`
    r"^from case": "from .case",
    r"^( *)print\b.*": r"\1pass",
    r"\bxrange\b": "range",
    r"\(object, Case, \)": "(Case, )",
    r"binascii\.b2a_hex\(": "repr(",  # in descriptions
    r"\bv\.validate\((.+)\)$": r"v.validate((\1).encode('latin-1'))",
    r"(self\.payload\)) / ": r"\1 // ",
    r"\brequestNoContextTakeover\b": "request_no_context_takeover",  # Autobahn's current name
    r"\brequestMaxWindowBits\b": "request_max_window_bits",
    r", pkg_resources\b": "",
    r'pkg_resources\.resource_filename\("autobahntestsuite", ': "os.path.join(os.path.dirname(__file__), '..', ",
}


class _Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        """Rewrite and compile the source. Ignore pip's cached bytecode, which lacks the rewrites."""
        path = self.get_filename(fullname)
        source = Path(path).read_text("latin-1")
        for pattern, replacement in _CHANGES.items():
            source = re.sub(pattern, replacement, source, flags=re.MULTILINE)
        return compile(source, path, "exec", dont_inherit=True)


def load() -> dict[str, type[Any]]:
    """Return all cases by id, such as `12.1.3`, in the package's order. `make .venv-websocket/.ready` installs them."""
    if _NAME not in sys.modules:
        sys.path_importer_cache[str(FOLDER)] = FileFinder(str(FOLDER), (_Loader, [".py"]))
        file = str(FOLDER / "__init__.py")
        spec = spec_from_file_location(
            _NAME, file, loader=_Loader(_NAME, file), submodule_search_locations=[str(FOLDER)]
        )
        assert spec is not None and spec.loader is not None
        sys.modules[_NAME] = module_from_spec(spec)
        spec.loader.exec_module(sys.modules[_NAME])
    classes: list[type[Any]] = sys.modules[_NAME].Cases
    return {each.__name__.removeprefix("Case").replace("_", "."): each for each in classes}
