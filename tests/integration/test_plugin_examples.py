"""The templates in examples/plugins. CI compiles the AssemblyScript one; the others need `opa` or Rust."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner

from tests.support.skips import NO_COMPILER
from wampha.cli import main

ROOT: Final = Path(__file__).parents[2]
EXAMPLES: Final = ROOT / "examples" / "plugins"
PACKAGES: Final = Path(__file__).with_name("js") / "node_modules"
RUST_SHOP: Final = EXAMPLES / "rust/target/wasm32-unknown-unknown/release/shop.wasm"
ORDER: Final = json.loads((EXAMPLES / "order.json").read_text())


def answer(module: Path | str, function: str, given: dict[str, Any], *options: str) -> Any:
    done = CliRunner().invoke(main, ["plugin", "test", str(module), function, *options], input=json.dumps(given))
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


def request(action: str, uri: str, authid: str = "ann") -> dict[str, Any]:
    return {"session": {"authid": authid}, "uri": uri, "action": action, "options": {}}


def check_shop(module: Path) -> None:
    assert answer(module, "check", ORDER) is True
    assert (
        answer(module, "check", {**ORDER, "args": ["\0AQ==", '"é😀\f}\\', 2**64 - 1, -1e-7, {}, "x" * 50_000]}) is True
    )
    assert answer(module, "check", {**ORDER, "kwargs": {"price": 0.5, "currency": "€"}}, "--set", "currency=€") is True
    refusal = {"error": "com.shop.bad_order", "text": 'An order needs a price in "€.'}
    for kwargs in (
        {},
        {"price": "3", "currency": '"€'},
        {"price": -1, "currency": '"€'},
        {"price": 1},
        {"a": {"price": 1, "currency": '"€'}},
    ):
        assert answer(module, "check", {**ORDER, "kwargs": kwargs}, "--set", 'currency="€') == refusal
    asked = (("subscribe", "com.shop.news"), ("publish", "com.shop.news"), ("subscribe", "com.other"))
    assert [answer(module, "authorize", request(*each))["allow"] for each in asked] == [True, False, False]


def test_the_assemblyscript_template_works(tmp_path: Path) -> None:
    if not (PACKAGES / "assemblyscript").exists():
        pytest.skip("needs Node.js and the packages of tests/integration/js")
    for file in (EXAMPLES / "assemblyscript").glob("*.ts"):
        shutil.copy(file, tmp_path)
    (tmp_path / "node_modules").symlink_to(PACKAGES)
    compiler = ["node", str(PACKAGES / "assemblyscript" / "bin" / "asc.js")]
    subprocess.run([*compiler, "shop.ts", "--outFile", "shop.wasm"], cwd=tmp_path, check=True)  # optimizing is slow
    check_shop(tmp_path / "shop.wasm")


def test_the_tests_use_the_packages_of_the_template() -> None:
    wanted = json.loads((EXAMPLES / "assemblyscript" / "package.json").read_text())["devDependencies"]
    assert wanted.items() <= json.loads(PACKAGES.with_name("package.json").read_text())["dependencies"].items()


def test_the_guide_shows_the_templates_as_they_are() -> None:
    page = (ROOT / "docs" / "reference" / "plugins.md").read_text()
    for name in ("rust/src/lib.rs", "opa/policy.rego", "order.json"):
        assert (EXAMPLES / name).read_text() in page, name


def configured(folder: Path, module: Path, config: dict[str, Any]) -> str:
    settings = {
        "plugins": [{"name": "it", "module": str(module), "config": config}],
        "realms": [{"name": "realm1", "roles": [{"name": "user"}]}],
        "listeners": [{"endpoint": "tcp:8080", "auth": {"anonymous": {"role": "user"}}}],
    }
    (folder / "config.yaml").write_text(json.dumps(settings))
    return str(folder / "config.yaml")


@pytest.mark.skipif(not shutil.which("opa"), reason=NO_COMPILER)
def test_the_policy_of_opa_works(tmp_path: Path) -> None:
    build = ["opa", "build", "-t", "wasm", "-e", "shop/allow", EXAMPLES / "opa" / "policy.rego"]
    subprocess.run(build, cwd=tmp_path, check=True)
    subprocess.run(["tar", "-xzf", "bundle.tar.gz", "/policy.wasm"], cwd=tmp_path, check=True)
    options = ("-c", configured(tmp_path, tmp_path / "policy.wasm", {"managers": ["bob"]}))
    asked = (("subscribe", "com.shop.news"), ("publish", "com.shop.news"), ("publish", "com.shop.news", "bob"))
    assert [answer("it", "shop.allow", request(*each), *options) for each in asked] == [True, False, True]


@pytest.mark.skipif(not RUST_SHOP.exists(), reason=NO_COMPILER)
def test_the_rust_template_works() -> None:
    check_shop(RUST_SHOP)
