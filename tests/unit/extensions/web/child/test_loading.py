"""Loading a user's object by name."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from wampha.extensions.web.child.loading import CannotLoad, load_object


@pytest.mark.parametrize(
    ("load", "says"),
    [
        (lambda: load_object("json", "dumbs"), "'json' has no attribute 'dumbs'"),
        (lambda: load_object("json.nothing", "x"), "cannot find module 'json.nothing'"),
        (lambda: load_object(None, "x", file="/nowhere.py"), "file '/nowhere.py' does not exist"),
    ],
)
def test_the_error_names_the_missing_module_file_or_object(load: Callable[[], Any], says: str) -> None:
    with pytest.raises(CannotLoad, match=says):
        load()


def test_a_failed_import_inside_the_module_propagates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "asks_for_more.py").write_text("import not_there_at_all")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(ModuleNotFoundError, match="not_there_at_all"):
        load_object("asks_for_more", "app")


def test_a_file_need_not_have_the_name_of_a_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "beside_it.py").write_text("class Site: app = 5")
    (tmp_path / "my-site.wsgi.py").write_text("from beside_it import Site")
    assert load_object(None, "Site.app", file=str(tmp_path / "my-site.wsgi.py")) == 5
    monkeypatch.delitem(sys.modules, "beside_it")
