"""Share one empty dictionary, because each takes 64 bytes and most of a client's stay empty."""

from typing import Any, Final


class _NoItems(dict[Any, Any]):
    def _refuse(self, *args: Any, **kwargs: Any) -> Any:
        raise AssertionError("replace NO_ITEMS before adding an item")

    __setitem__ = setdefault = update = _refuse


NO_ITEMS: Final[dict[Any, Any]] = _NoItems()  # before adding an item, write `items = items or {}`
