# Install virtual environments, npm packages and system packages. The Makefile includes this file.

.PHONY: router venv
router: $(ROUTER) # install only the router into .venv
	@echo "twistd and wampha are in .venv/bin; to use them by name: . .venv/bin/activate"

venv: $(READY) # install the router and the development tools into .venv

# The locked setuptools builds Wampha and pysyncobj, which has no wheel. If another package lacks a wheel for this Python,
# pip checks the hash of its source, and downloads the build tools that it names.
$(ROUTER): $(LOCKS)/requirements.lock $(LOCKS)/requirements-dev.lock setup.cfg pyproject.toml
	@$(HAS_NEW_PYTHON) || \
		{ echo "wampha needs Python 3.15 or newer; install one, and choose it with: make $(MAKECMDGOALS) PYTHON=python3.15" >&2; exit 1; }
	@$(HAS_VENV) || \
		{ echo "this Python cannot make virtual environments; on Debian: apt-get install python3-venv" >&2; exit 1; }
	@echo "wampha: installing the router into .venv with" $(PYTHON) "(once, about a minute)"
	@$(PYTHON) -m venv --clear .venv
	@sed -n '/^setuptools==/,/# via/p; /^wheel==/,/# via/p' $(LOCKS)/requirements-dev.lock > .venv/builders.lock
	@$(INSTALL) -r .venv/builders.lock
	@sed -n '/^pysyncobj==/,/# via/p' $(LOCKS)/requirements.lock > .venv/sources.lock
	@$(INSTALL) --use-pep517 --no-build-isolation -r .venv/sources.lock
	@$(INSTALL) --use-pep517 -r $(LOCKS)/requirements.lock
	@PYTHONWARNINGS=ignore $(BIN)/pip install $(QUIETLY) --no-deps --no-index --no-build-isolation --editable .
	@touch $@

$(TESTABLE): $(LOCKS)/requirements-test.lock $(ROUTER)
	@echo "wampha: installing pytest, ruff and mypy into .venv (once)"
	@$(INSTALL) -r $<
	@touch $@

$(READY): $(TESTABLE)
	@echo "wampha: installing the development tools into .venv (once, a few minutes)"
	@$(INSTALL) -r $(LOCKS)/requirements-dev.lock
	@touch $@

# Child processes find coverage.py only in their own environment.
.venv/.coverage-ready: $(LOCKS)/requirements-coverage.lock $(READY)
	@$(INSTALL) -r $<
	@touch $@

# Rarely used tools have separate environments. The fuzzer runs test code, so it also needs the development packages.
.venv-fuzz/.ready: $(LOCKS)/requirements-dev.lock
# Atheris has no build for Python 3.15 yet.
.venv-fuzz/.ready: PYTHON = python3.14
.venv-buildbot/.ready .venv-frameworks/.ready .venv-fuzz/.ready .venv-release/.ready: .venv-%/.ready: $(LOCKS)/requirements-%.lock
	$(PYTHON) -m venv --clear .venv-$*
	.venv-$*/bin/python tools/install.py $(addprefix -r ,$^)
	touch $@

# The example's backend has its own packages. It uses the Python client from this checkout.
.venv-inbox/.ready: $(INBOX)/requirements.lock | $(ROUTER)
	@echo "wampha: installing the example's backend into .venv-inbox (once)"
	@$(BIN)/python -m venv --clear --without-pip .venv-inbox
	@$(BIN)/pip --python .venv-inbox/bin/python install $(QUIETLY) --no-compile --require-hashes --no-deps -r $<
	@echo "$(CURDIR)/clients/python/src" > "$$(echo .venv-inbox/lib/python3*/site-packages)/wampha_client.pth"
	@touch $@

# The tests only read this package's cases. It is written for Python 2.
.venv-websocket/.ready: $(LOCKS)/requirements-websocket.lock | $(READY)
	@rm -rf .venv-websocket
	@$(BIN)/pip install $(QUIETLY) --require-hashes --no-deps --no-build-isolation --no-compile --target .venv-websocket -r $<
	@touch $@

.PHONY: new-node
new-node:
	@[ -n "$(HAS_NODE)" ] || \
		{ echo "this target needs npm, and Node.js 26 or newer (found: $$(node --version 2>/dev/null || echo none)); see https://nodejs.org/en/download" >&2; exit 1; }

# The JavaScript clients of the integration tests, and our own package.
.PHONY: js
js: $(JS)/node_modules/.package-lock.json $(JS_CLIENT)/dist/node.js

%/node_modules/.package-lock.json: %/package.json %/package-lock.json
	@command -v node >/dev/null && command -v npm >/dev/null || \
		{ echo "this target needs npm, and Node.js 26 or newer; see https://nodejs.org/en/download" >&2; exit 1; }
	npm ci --prefix $* --no-audit --no-fund $(if $(filter $(JS),$*),,--ignore-scripts)
	touch $@

$(INBOX)/node_modules/.package-lock.json: | $(JS_CLIENT)/dist/node.js

$(JS_CLIENT)/dist/node.js: $(JS_CLIENT)/node_modules/.package-lock.json $(wildcard $(JS_CLIENT)/src/* $(JS_CLIENT)/*.js*)
	npm run --silent --prefix $(JS_CLIENT) prepare
	touch $@

# Tests are skipped if their tools are missing. In CI, `make test-all` then fails (tests/support/skips.py).
.PHONY: debian-tools chaos-tools container-tools browser systemd mosquitto-clients scenario-tools
debian-tools:
	@$(DEBIAN) $(DEBIAN_GROUPS)

chaos-tools:
	@$(DEBIAN) chaos

container-tools:
	@$(DEBIAN) containers

browser systemd mosquitto-clients:
	@$(DEBIAN) $@

scenario-tools: # without the brokers, the page of figures notes that they are missing
	@$(DEBIAN) chaos brokers

.PHONY: has-chaos has-containers has-browser has-full-browsers has-postgresql
has-chaos has-containers has-browser has-full-browsers has-postgresql: has-%:
	@$(DEBIAN) --check $*

# Tests scrape nodes with Prometheus and check alert rules with promtool. Extract only these two programs, because the
# package would start a service.
.PHONY: promtool
promtool: $(BIN)/prometheus

$(BIN)/prometheus: | $(ROUTER) $(if $(filter tools,$(MAKECMDGOALS)),debian-tools) # apt-get holds a lock
	@folder=$$(mktemp -d); chmod 755 $$folder; \
	if cd $$folder && { apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; } 2>/dev/null \
	&& { apt-get download -qq promtool 2>/dev/null || true; } \
	&& for package in *.deb; do dpkg-deb --fsys-tarfile $$package | tar -x --wildcards './usr/bin/*'; done \
	&& mv usr/bin/promtool usr/bin/prometheus "$(CURDIR)/$(BIN)/"; \
	then touch "$(CURDIR)/$@"; rm -rf $$folder; \
	else echo "cannot download Debian's package prometheus, which the tests of alerts need" >&2; rm -rf $$folder; exit 1; fi
