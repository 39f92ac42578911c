"""Each command on the manual's main path is valid, and the files, metrics, routes and settings that it names exist.

The checks cover the code blocks and the `code` in sentences. tests/integration/test_main_path_examples.py runs the
commands that need no container, systemd or cluster.
"""

from __future__ import annotations

import importlib
import inspect
import re
import shlex
from collections.abc import Callable, Iterator
from configparser import ConfigParser
from functools import cache
from itertools import groupby, pairwise
from pathlib import Path
from typing import Any, Final

import click
import pytest
import yaml

from tests.support.makefiles import has_target
from tests.support.releases import ROOT
from tools.docs.commands import command_at, commands
from tools.release.version import UPGRADING
from wampha.config.retired import RETIRED
from wampha.config.schema import Settings

PATHS: Final = ("README.md", *(f"docs/{part}/*.md" for part in ("start", "build", "operate", "migrate")))
PAGES: Final = {str(path.relative_to(ROOT)): path.read_text() for each in PATHS for path in sorted(ROOT.glob(each))}
del PAGES["docs/operate/kubernetes.md"]  # tests/helm/kubernetes runs its commands, and test_readme.py parses them
BLOCK: Final = re.compile(r"(?ms)^ *```(\w*)\n(.*?)^ *```$")
DOCKER_VALUES: Final = ("-p", "-v", "-t", "--tmpfs", "--entrypoint", "--target")  # options that take a value
COMMANDS: Final = list(commands())
UNIT: Final = "packaging/systemd/wampha.service"


@cache
def read(path: str) -> str:
    return (ROOT / path).read_text()


def split_options(
    words: list[str], flags: tuple[str, ...], valued: tuple[str, ...]
) -> tuple[list[list[str]], list[str]]:
    """Return the leading options that have a value, and the words after all leading options."""
    options = []
    while words and words[0].startswith("-"):
        assert words[0] in flags + valued, f"unknown option {words[0]}"
        size = 1 if words[0] in flags else 2
        options += [words[:2]] if size == 2 else []
        words = words[size:]
    return options, words


def check_wampha(words: list[str], page: str, *, whole: bool = True) -> None:
    """Parse the arguments with the real parser. A sentence may name a command without its required arguments."""
    if words == ["--version"]:
        return
    names = [name for name in COMMANDS if words[: len(name)] == [*name]]
    assert names, f"wampha has no command {words[0]}"
    name = max(names, key=len)
    try:
        context = command_at(name).make_context(name[-1], words[len(name) :])
    except click.UsageError as error:
        assert not whole and isinstance(error, click.MissingParameter), error.format_message()
    else:
        context.close()
    for option, value in pairwise(words):
        if (name, option) == (("dev",), "--run"):
            check(value, page)


def check_make(words: list[str], _: str) -> None:
    assert has_target(words[0]), f"the Makefile has no target {words[0]}"


def check_docker(words: list[str], page: str) -> None:
    action, *rest = words
    checks = {
        "build": check_build,
        "run": check_run,
        "compose": check_compose,
        "stop": check_stop,
        "kill": check_kill,
        "load": check_load,
    }
    checks[action](rest, page)


def check_build(words: list[str], _: str) -> None:
    options, context = split_options(words, ("-q",), ("-t", "--target"))
    assert context == ["."], "the Dockerfile is in the checkout's top directory"
    for target in (value for option, value in options if option == "--target"):
        assert re.search(rf"(?m)^FROM \S+ AS {target}$", read("Dockerfile")), f"the Dockerfile has no stage {target}"


def check_run(words: list[str], page: str) -> None:
    """Compare the image's name, ports and volumes with the page's `docker build` and the Dockerfile."""
    options, (image, *arguments) = split_options(words, ("--rm", "-it", "--read-only"), DOCKER_VALUES)
    if image.startswith("$("):
        check(" ".join((image, *arguments))[2:-1], page)
    else:
        assert re.search(rf"(?m)^\$ docker build .*-t {image} ", PAGES[page]), f"the page builds no image {image}"
    target = "crossbar" if image == "crossbar" else "router"
    stage = read("Dockerfile").partition(f" AS {target}\n")[2].partition("\nFROM ")[0]
    used = re.findall(r"(?m)^(?:CMD|VOLUME) .*?(/[^\"\s]+)", stage) + [word.rpartition("/")[0] for word in arguments]
    used += [f"/{path}" for path in re.findall(r'"(var/[^"]+)"', read("packaging/image/assemble.py"))]
    for option, value in options:
        if option == "-p":
            port = value.split(":")[-1].partition("-")[0]
            assert re.search(rf"(?m)^EXPOSE.* {port}\b", stage), f"the image does not listen on port {port}"
            assert value.startswith("127.0.0.1:"), "the example opens a port to other machines"
        elif option == "-v":
            assert value.split(":")[1] in used, f"the container reads nothing at {value}"
        elif option == "--entrypoint":
            check(shlex.join((value, *arguments)), page)


def check_compose(words: list[str], page: str) -> None:
    flags = {"up": ("--build", "--wait"), "down": ("--volumes",), "exec": (), "kill": (), "restart": ()}[words[0]]
    _, rest = split_options(words[1:], flags, ())
    assert set(rest[:1]) <= set(yaml.safe_load(read("docker-compose.yml"))["services"]), f"no service {rest[0]}"
    if rest[1:]:
        check(shlex.join(rest[1:]), page)


def check_stop(words: list[str], _: str) -> None:
    assert f"stop_grace_period: {words[1]}s" in read("docker-compose.yml"), "Compose allows another time to stop"


def check_kill(words: list[str], _: str) -> None:
    assert words == ["--signal", "HUP"], "only SIGHUP reloads the configuration"


def check_load(words: list[str], _: str) -> None:
    options, _rest = split_options(words, (), ("-i",))
    assert options, "the command names no file"


def check_kubectl(words: list[str], page: str) -> None:
    if "--" in words:
        check(shlex.join(words[words.index("--") + 1 :]), page)
    elif words[0] == "port-forward":
        assert f"}}{words[-1]}{{" in read("helm/wampha/templates/_helpers.tpl"), f"the chart has no port {words[-1]}"
    else:
        assert words[:2] in (["describe", "pod"], ["rollout", "restart"]), "add a check for this command"


def check_systemctl(words: list[str], _: str) -> None:
    _, names = split_options(words[1:], ("--now",), ())
    (name,) = names or ["wampha"]
    unit = (ROOT / UNIT).with_name(name if "." in name else f"{name}.service")
    assert unit.is_file(), f"there is no unit {unit.name}"
    assert words[0] in ("start", "restart", "reload", "status", "enable", "disable", "daemon-reload"), "unknown action"
    setting = {"reload": "ExecReload", "enable": "WantedBy"}.get(words[0], "ExecStart")
    assert f"\n{setting}=" in unit.read_text(), f"the unit lacks {setting}"


def check_pip(words: list[str], _: str) -> None:
    assert words[0] == "install"
    for path in (word for word in words[1:] if word.startswith(".")):
        assert (ROOT / path / "pyproject.toml").is_file(), f"{path} is no Python project"


def check_python(words: list[str], page: str) -> None:
    if words[:2] == ["-m", "venv"]:
        assert f"ExecStart={words[2]}/bin/wampha " in read(UNIT), "the service runs another environment"
    elif words[0] == "-m":
        module = words[1].replace(".", "/")
        assert (ROOT / f"{module}.py").is_file(), f"the checkout has no module {words[1]}"
    else:
        check_program(words, page)


def check_program(words: list[str], page: str) -> None:
    shown = PAGES[page] + PAGES["docs/start/quickstart.md"]  # other pages continue with its files
    assert re.search(rf"as `{re.escape(words[0])}`", shown), f"the page has no file {words[0]}"


def check_curl(words: list[str], page: str) -> None:
    _, (url,) = split_options(words, ("--fail",), ("-H", "-d"))
    port, path = re.findall(r":(\d+)(/[^?]*)", url)[0]
    if port == "9180":
        assert path in monitoring_routes(), f"the monitoring port has no route {path}"
    else:
        assert f"tcp:{port}" in PAGES[page] and re.search(rf"path: {path}\b", PAGES[page]), f"no path {url}"


def check_link(words: list[str], _: str) -> None:
    _, target, link = words
    assert f"ExecStart={Path(link).parent / target} " in read(UNIT), "the link has no target"


CHECKS: Final[dict[str, Callable[[list[str], str], None]]] = {
    "wampha": check_wampha,
    "make": check_make,
    "docker": check_docker,
    "kubectl": check_kubectl,
    "systemctl": check_systemctl,
    "pip": check_pip,
    "python": check_python,
    "python3": check_python,
    "node": check_program,
    "curl": check_curl,
    "ln": check_link,
}
# Program -> the file in tests/integration that runs the manual's commands with it.
RUN_BY: Final = {
    **dict.fromkeys(("mkdir", "cp", "cd", ".", "pytest"), "test_quickstart.py"),
    **dict.fromkeys(("openssl", "mosquitto_pub", "install"), "test_main_path_examples.py"),
    "haproxy": "../dropin/test_cluster_guide.py",
    **dict.fromkeys(("npm", "npx", "export"), "packages/frameworks/test_runtimes.py"),
}


@cache
def monitoring_routes() -> list[str]:
    return re.findall(r'"(/\w+)": ', read("wampha/admin/monitor.py"))


def check(line: str, page: str) -> None:
    """Check each command of a line, which `&&` joins. Raises AssertionError."""
    words = shlex.split(line.removesuffix("&"), comments=True)
    if words[-2:-1] == [">"]:
        words = words[:-2]
    for path, *arguments in (list(part) for is_and, part in groupby(words, "&&".__eq__) if not is_and):
        program = path.rpartition("/bin/")[2]
        assert program in CHECKS or program in RUN_BY, f"add a check for {program}"
        if program in CHECKS:
            CHECKS[program](arguments, page)
        for word in arguments:
            check_name(word)


def check_name(name: str) -> None:
    """Check a word that looks like a file of the checkout, a metric, a health check, a setting or a chart value."""
    if re.fullmatch(r"(clients|config|examples|helm|packaging)/[\w./-]*", name):
        assert (ROOT / name).exists(), f"the checkout has no {name}"
    elif re.fullmatch(r"wampha_(?!client$|dev$)\w+", name):
        ending = "" if name.endswith("_") else r"\b"  # a page may name a family by its prefix
        assert re.search(f"`{name}{ending}", read("docs/reference/metrics.md")), f"no metric {name}"
    elif re.fullmatch(r"/\w+z(\?verbose)?|/metrics", name):
        assert name.partition("?")[0] in monitoring_routes(), f"the monitoring port has no route {name}"
    elif re.fullmatch(r"(node|cluster|limits|monitoring|log|image)(\.\w+)+", name):
        assert is_setting(name.split(".")) or is_chart_value(name.split(".")), f"no setting or chart value {name}"


@cache
def settings_schema() -> dict[str, Any]:
    return Settings.model_json_schema()


def is_setting(keys: list[str], section: dict[str, Any] | None = None) -> bool:
    schema = settings_schema()
    field = (section or schema).get("properties", {}).get(keys[0])
    inner = re.findall(r"#/\$defs/([\w-]+)", str(field))
    return field is not None and (not keys[1:] or any(is_setting(keys[1:], schema["$defs"][name]) for name in inner))


def is_chart_value(keys: list[str]) -> bool:
    values = yaml.safe_load(read("helm/wampha/values.yaml"))
    for key in keys:
        if not isinstance(values, dict) or key not in values:
            return False
        values = values[key]
    return True


def lines_of(page: str) -> Iterator[str]:
    for language, code in BLOCK.findall(PAGES[page]):
        yield from re.findall(r"(?m)^([^#\n].*)" if language == "sh" else r"(?m)^ *\$ (.*)", code)


def check_mention(code: str, page: str) -> None:
    """Check a command or a name that a sentence sets as `code`."""
    program, *words = code.split()
    if program == "wampha" and words:
        check_wampha(shlex.split(code)[1:], page, whole=False)
    elif program in CHECKS and words:
        check(code, page)
    elif page == UPGRADING and code in RETIRED:
        return
    for word in (program, *words):
        check_name(word.removesuffix(":"))


@pytest.mark.parametrize(("page", "line"), [(page, line) for page in PAGES for line in dict.fromkeys(lines_of(page))])
def test_a_command_in_a_block(page: str, line: str) -> None:
    check(line, page)


@pytest.mark.parametrize("page", PAGES)
def test_the_commands_and_names_in_sentences(page: str) -> None:
    for code in re.findall(r"`([^`]+)`", BLOCK.sub("", PAGES[page])):
        check_mention(code, page)


def test_the_pytest_settings_name_the_real_plugin_and_valid_arguments() -> None:
    page = "docs/start/quickstart.md"
    (code,) = (code for language, code in BLOCK.findall(PAGES[page]) if language == "ini")
    (settings := ConfigParser()).read_string(code)
    plugin = importlib.import_module(settings["pytest"]["addopts"].split()[1])
    assert '"wampha_dev"' in inspect.getsource(plugin)
    check(f"wampha dev {settings['pytest']['wampha_dev']}", page)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("wampha stats", "no command stats"),
        ("wampha status --strikt", "No such option"),
        ("wampha backup", "Missing argument"),
        ("wampha dev config.yaml --run 'python none.py'", "no file none.py"),
        ("wampha run -c config/none.yaml", "has no config/none.yaml"),
        ("make router && make clutser", "no target clutser"),
        ("docker build --target none .", "no stage none"),
        ("docker run --rm other", "builds no image other"),
        ("docker run --readonly wampha", "unknown option"),
        ("docker run -p 8080:80 wampha", "port 80"),
        ("docker run -p 8080:8080 wampha", "other machines"),
        ("docker run -v ./my.yaml:/etc/wampha.yaml wampha", "reads nothing"),
        ("docker run --entrypoint wampha wampha dev --none", "No such option"),
        ("docker kill --signal USR1", "only SIGHUP"),
        ("docker load", "names no file"),
        ("docker compose kill node-3", "no service node-3"),
        ("docker compose exec node-0 wampha stats", "no command stats"),
        ("kubectl port-forward POD 9999", "no port 9999"),
        ("systemctl reload wampha-node", "there is no unit"),
        ("pip install ./clients/js", "no Python project"),
        ("python3 -m venv /opt/other", "another environment"),
        ("curl http://127.0.0.1:9180/ready", "no route /ready"),
        ("curl http://127.0.0.1:8080/publish", "no path"),
        ("ln -s wampha /usr/bin/crossbar", "no target"),
        ("rsync a b", "add a check"),
    ],
)
def test_a_wrong_command_fails(line: str, error: str) -> None:
    with pytest.raises(AssertionError, match=error):
        check(line, "docs/start/install.md")


@pytest.mark.parametrize(
    "code", ["wampha drain --now", "make none", "wampha_events_total", "/readz", "node.drain.none_s: 1", "image.tags"]
)
def test_a_wrong_name_in_a_sentence_fails(code: str) -> None:
    with pytest.raises(AssertionError):
        check_mention(code, "README.md")
