# `make` tells what there is. Everything runs in .venv: what the router needs (requirements.lock), and for all but
# `make run` and `make cluster` the tools of those who work on it (requirements-dev.lock).
PYTHON ?= python3
BIN := .venv/bin
ROUTER := .venv/.router
READY := .venv/.ready
JS := tests/integration/js
CHAOS := kills workers availability partitions pauses reconnects churn weather restarts clocks rude mixture leavers borrowed
QUIETLY := --quiet --disable-pip-version-check
COMPILE := $(BIN)/pip-compile --quiet --strip-extras --allow-unsafe --generate-hashes \
	--no-emit-index-url --no-emit-trusted-host --no-emit-find-links

# Every node and client that the tests start would compile all it imports.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help run cluster router test quick lint docs reference format bench features soak chaos reliability wheel lock chart venv clean chaos-tools

help: ## tell what there is
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/\1|\2/p' Makefile | while IFS='|' read -r name what; do \
		printf 'make %-14s %s\n' "$$name" "$$what"; done

run: $(ROUTER) ## three nodes and a live demo: clients on different nodes, one node is killed; Ctrl-C ends it
	@$(BIN)/python -m examples.demo

cluster: $(ROUTER) ## three nodes for your own clients on 127.0.0.1:8081, 8082, 8083; Ctrl-C ends them
	@$(BIN)/python -m examples.cluster

# Tests that start no processes use what the others leave of the cores, and are shown when all have ended. The others wait
# more than they work, so more of them run at a time. Those with pytest's mark `alone` run one after the other, and first:
# then there are the most tests without processes to fill the other core.
PURE := tests/unit tests/model tests/scripts tests/conformance tests/simulation tests/fuzz tests/chaos/test_report.py \
	$(addprefix tests/helm/test_,chart.py load.py toy.py upgrades.py)
OTHERS := $(addprefix --ignore=,$(PURE))

# Which of the others have failed: these run again, by themselves. If many have, then what all share is broken, and the rest
# would only wait for it in vain: the run ends.
FAILED := .pytest_cache/others
RUN_OTHERS := $(BIN)/python -m pytest -o cache_dir=$(FAILED) --maxfail 40

test: ## lint, types and all tests
	@$(MAKE) --no-print-directory --jobs 4 pure others

# `pure` needs no tools, and so begins while they are being installed, which mostly waits.
.PHONY: pure others
pure: lint docs
	@told=$$(nice $(BIN)/python -m pytest --numprocesses 2 --dist worksteal --hypothesis-seed 0 $(PURE) 2>&1); status=$$?; \
		printf '\n%s\n' "$$told"; exit $$status

others: lint docs js tools
	@rm -rf $(FAILED)
	@$(RUN_OTHERS) -m alone $(OTHERS); alone=$$?; \
	$(RUN_OTHERS) --numprocesses 6 --dist loadfile --no-loadscope-reorder \
		-m "not alone and not benchmark" $(OTHERS); \
	$(BIN)/python -m tests.again $(FAILED) $$alone $$?

quick: lint ## what one runs before each commit: lint, types, the quick tests and one real cluster (two minutes)
	$(BIN)/python -m pytest --quiet --numprocesses 2 --dist worksteal -m "not slow" \
		"tests/integration/test_client_libraries.py::test_library_across_nodes[autobahn-python-websocket-json]" \
		tests/unit tests/simulation/test_nodes.py

lint: $(READY) ## style and types
	$(BIN)/ruff check .
	$(BIN)/mypy

reference: $(READY) chart ## write the pages and tables of the handbook that follow from the code
	@$(BIN)/python -m docs.reference
	@$(BIN)/python -m docs.commands
	@$(BIN)/python -m docs.metrics
	@$(BIN)/python -m docs.features
	@$(BIN)/wampha schema > schema.new && mv schema.new wampha/config/schema.json

docs: $(READY) ## build the handbook, docs/_build/html/docs/index.html
	$(BIN)/sphinx-build --quiet --fail-on-warning --keep-going -c docs . docs/_build/html

chart: $(READY) ## write what the chart has from elsewhere: values.schema.json, the table of values, the dashboard
	@$(BIN)/python -m helm.generate

format: $(READY) ## lay the code out anew
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

bench: $(READY) ## measure against Crossbar in the same run (see bench/README.md)
	$(BIN)/python -m bench

.PHONY: test-bench scenarios scenario-tools
test-bench: $(READY) .venv-scenarios/.ready chaos-tools ## run the short form of all five scenarios to check that they work (as root)
	$(BIN)/python -m pytest -m benchmark tests/integration/test_scenarios.py

scenarios: $(READY) .venv-scenarios/.ready scenario-tools ## judge wampha and others by five scenarios and write docs/development/evaluation.md (an hour; make scenarios ONLY=ram)
	$(BIN)/python -m bench.scenarios $(ONLY)

features: $(READY) js ## run the tests of every feature and write tests/features/RESULTS.md
	$(BIN)/python -m tests.features

.PHONY: clients
clients: $(READY) js browser chaos-tools ## test client libraries against faults and write docs/development/client-tests.md (ten minutes, as root)
	$(BIN)/python -m tests.clients --record

SEEDS ?= 100
soak: $(READY) ## simulate SEEDS more seeds of each configuration (make soak SEEDS=200); goes on where soak.log ends
	$(BIN)/python -m tests.simulation.soak --seeds $(SEEDS)

chaos: $(READY) chaos-tools ## break real nodes at full length (two hours, as root) and record the figures
	@failed=; for command in $(CHAOS); do echo "== $$command"; \
		$(BIN)/python -m tests.chaos.$$command --record || failed="$$failed $$command"; done; \
	$(MAKE) --no-print-directory reliability; [ -z "$$failed" ] || { echo "promises were broken in:$$failed" >&2; exit 1; }

reliability: $(READY) ## write the recorded figures into tests/chaos/RESULTS.md and docs/development/evaluation.md
	@$(BIN)/python -m tests.chaos.report
	@$(BIN)/python -m bench.scenarios.page

.PHONY: websocket
websocket: $(READY) .venv-websocket/.ready ## run the public test cases for WebSocket and its compression (three minutes)
	@$(BIN)/python -m tests.websocket

.PHONY: fuzz sbom release-check
FUZZ ?= json
RUNS ?= 1000000
fuzz: .venv-fuzz/.ready ## look for inputs that do harm, guided by coverage (make fuzz FUZZ=cbor RUNS=10000000)
	.venv-fuzz/bin/python -m tests.fuzz --runs $(RUNS) $(FUZZ)

sbom: $(READY) ## write the bill of materials, dist/*.cdx.json
	$(BIN)/python -m release --sbom-only

release-check: $(READY) .venv-release/.ready ## the same, and ask the vulnerability service about all that is locked
	$(BIN)/python -m release --pip-audit .venv-release/bin/pip-audit

wheel: $(ROUTER) ## build dist/*.whl
	@$(BIN)/pip wheel $(QUIETLY) --no-deps --no-index --no-build-isolation --wheel-dir dist .
	@ls dist/wampha-*.whl

lock: $(READY) ## bring both lock files to the newest allowed versions
	CUSTOM_COMPILE_COMMAND="make lock" $(COMPILE) --upgrade --output-file requirements.lock setup.cfg
	CUSTOM_COMPILE_COMMAND="make lock" $(COMPILE) --upgrade --extra dev --constraint requirements.lock \
		--output-file requirements-dev.lock setup.cfg
	for tool in fuzz release scenarios websocket; do CUSTOM_COMPILE_COMMAND="make lock" $(COMPILE) --upgrade \
		--constraint requirements-dev.lock --output-file requirements-$$tool.lock requirements-$$tool.in || exit 1; done

router: $(ROUTER) ## only build .venv with what the router needs
	@echo "twistd and wampha are in .venv/bin; to use them by name: . .venv/bin/activate"

venv: $(READY) ## the same, with the tools of those who work on it

clean: ## remove everything that was built
	rm -rf .venv .venv-fuzz .venv-release .venv-websocket .fuzz build dist docs/_build *.egg-info .mypy_cache .pytest_cache \
		.ruff_cache .hypothesis $(JS)/node_modules
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
	rm -f twisted/plugins/dropin.cache

# Twisted finds a plugin by a path entry, and setuptools' ordinary editable install makes none: only the compat mode does.
# It needs no network, since setuptools is there, as the lock has it.
$(ROUTER): requirements.lock requirements-dev.lock setup.cfg pyproject.toml
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
		{ echo "wampha needs Python 3.11 or newer; say which with: make PYTHON=python3.12" >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip' 2>/dev/null || \
		{ echo "this Python cannot make virtual environments; on Debian: apt-get install python3-venv" >&2; exit 1; }
	@echo "wampha: getting what the router needs into .venv (once, about a minute)"
	@$(PYTHON) -m venv --clear .venv
	@sed -n '/^setuptools==/,/# via/p; /^wheel==/,/# via/p' requirements-dev.lock > .venv/builders.lock
	@$(BIN)/pip install $(QUIETLY) --require-hashes --no-deps -r .venv/builders.lock
	@$(BIN)/pip install $(QUIETLY) --require-hashes --no-deps --use-pep517 --no-build-isolation -r requirements.lock
	@PYTHONWARNINGS=ignore $(BIN)/pip install $(QUIETLY) --no-deps --no-index --no-build-isolation \
		--config-settings editable_mode=compat --editable .
	@touch $@

# Little of these packages is ever imported. To compile them all would take longer than the rest of the installation.
$(READY): $(ROUTER)
	@echo "wampha: getting the tools for tests and docs into .venv (once, some minutes)"
	@$(BIN)/pip install $(QUIETLY) --no-compile --require-hashes --no-deps -r requirements-dev.lock
	@touch $@

# Tools that few need, each in an environment of its own. The fuzzer runs the tests' code, and so needs what that needs.
.venv-fuzz/.ready: requirements-dev.lock
.venv-fuzz/.ready .venv-release/.ready .venv-scenarios/.ready: .venv-%/.ready: requirements-%.lock
	$(PYTHON) -m venv --clear .venv-$*
	.venv-$*/bin/pip install $(QUIETLY) --no-compile --require-hashes --no-deps $(addprefix -r ,$^)
	touch $@

# Only read, not run: it is written for Python 2.
.venv-websocket/.ready: requirements-websocket.lock | $(READY)
	@rm -rf .venv-websocket
	@$(BIN)/pip install $(QUIETLY) --require-hashes --no-deps --no-build-isolation --no-compile --target .venv-websocket -r $<
	@touch $@

.PHONY: tools debian-tools
tools: $(READY) .venv-websocket/.ready debian-tools
	@$(MAKE) --no-print-directory promtool

debian-tools: # one after the other: apt-get lets nobody in beside it
	@for each in chaos-tools container-tools browser systemd; do $(MAKE) --no-print-directory $$each || exit 1; done

# Brokers that the scenarios compare with. Without them the page says so.
scenario-tools: chaos-tools
	@if command -v /usr/sbin/nats-server >/dev/null && command -v /usr/sbin/mosquitto >/dev/null; then exit 0; fi; \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		apt-get update -qq && apt-get install -y -qq --no-install-recommends nats-server mosquitto >/dev/null; \
	else \
		echo "the scenarios have no brokers to compare with; on Debian: apt-get install nats-server mosquitto"; \
	fi

# What the chaos tests break networks and clocks with. Without it, or without root, they are skipped (in CI: they fail).
chaos-tools:
	@for tool in ip nft faketime; do command -v $$tool >/dev/null || missing=yes; done; \
	if [ -z "$$missing" ]; then exit 0; fi; \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		apt-get update -qq && apt-get install -y -qq --no-install-recommends iproute2 nftables faketime >/dev/null; \
	else \
		echo "chaos tests will be skipped: they need root, and on Debian: apt-get install iproute2 nftables faketime"; \
	fi

# What the tests of the image and the chart run containers with, and make an image from, and the proxies of others. Without
# it, or without root, they are skipped (in CI: they fail).
CONTAINER_TOOLS := podman runc conmon netavark aardvark-dns iptables nftables iproute2 mmdebstrap haproxy nginx \
	apache2-bin caddy stunnel4 varnish
.PHONY: container-tools
container-tools:
	@for tool in podman runc conmon iptables mmdebstrap haproxy nginx apache2 caddy stunnel4 varnishd; do \
		command -v $$tool /usr/sbin/$$tool >/dev/null || missing=yes; done; \
	[ -e /usr/lib/podman/aardvark-dns ] || missing=yes; \
	if [ -z "$$missing" ]; then exit 0; fi; \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		apt-get update -qq && apt-get install -y -qq --no-install-recommends $(CONTAINER_TOOLS) >/dev/null; \
	else \
		echo "tests of containers will be skipped: they need root, and on Debian: apt-get install $(CONTAINER_TOOLS)"; \
	fi

# Prometheus watches nodes in the tests, and its own tool tells whether alerts are well-formed. Only these two files of its
# packages are taken: the rest is a service. Without them those tests are skipped (in CI: they fail).
.PHONY: promtool
promtool: $(BIN)/prometheus

$(BIN)/prometheus: | $(READY)
	@folder=$$(mktemp -d); chmod 755 $$folder; \
	if cd $$folder && { apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; } 2>/dev/null \
	&& { apt-get download -qq promtool 2>/dev/null || true; } \
	&& for package in *.deb; do dpkg-deb --fsys-tarfile $$package | tar -x --wildcards './usr/bin/*'; done \
	&& mv usr/bin/promtool usr/bin/prometheus $(CURDIR)/$(BIN)/; \
	then touch $(CURDIR)/$@; \
	else echo "tests of alerts will be skipped: they need what is in Debian's package prometheus"; fi; \
	rm -rf $$folder

# What judges the systemd unit. Without it that test is skipped (in CI: it fails).
.PHONY: systemd
systemd:
	@if command -v systemd-analyze >/dev/null; then exit 0; fi; \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		apt-get update -qq && apt-get install -y -qq --no-install-recommends systemd >/dev/null; \
	else \
		echo "the test of the systemd unit will be skipped; on Debian, as root: apt-get install systemd"; \
	fi

# What the dashboard is tested in. Without it those tests are skipped (in CI: they fail).
.PHONY: browser screenshot
browser:
	@if command -v chromium-headless-shell >/dev/null || command -v chromium >/dev/null; then exit 0; fi; \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
		apt-get update -qq && apt-get install -y -qq --no-install-recommends chromium-headless-shell fonts-dejavu-core >/dev/null; \
	else \
		echo "tests of the dashboard will be skipped; on Debian, as root: apt-get install chromium-headless-shell"; \
	fi

screenshot: $(READY) browser ## take the picture of the dashboard that the handbook shows
	$(BIN)/python -m docs.screenshot

# The JavaScript clients of the integration tests.
.PHONY: js
js:
ifneq ($(wildcard $(JS)/package.json),)
js: $(JS)/node_modules/.package-lock.json

$(JS)/node_modules/.package-lock.json: $(JS)/package.json $(JS)/package-lock.json
	@command -v node >/dev/null && command -v npm >/dev/null || \
		{ echo "the tests need Node.js clients and npm; on Debian: apt-get install nodejs npm" >&2; exit 1; }
	npm ci --prefix $(JS) --no-audit --no-fund
	touch $@
endif
