# The steps of `make test` and `make lint`. The Makefile includes this file.

# PURE tests start no cluster. They run with low priority, and their output comes last. The other tests mostly wait, so
# six run in parallel (tests/support/schedule.py). More would end no sooner on two cores, and their nodes would starve.
# Tests marked `alone` run first and in sequence, while the PURE tests use the other core.
PURE := tests/unit tests/model tests/scripts tests/simulation tests/fuzz tests/chaos/test_report.py \
	tests/endurance/test_checks.py $(addprefix tests/helm/test_,chart.py check.py upgrades.py)
OTHERS := $(addprefix --ignore=,$(PURE))

# Each run of pytest appends the tests that it skips to this file. In CI, it also lists the slowest tests and files.
SKIPPED := .pytest_cache/skipped
RUN_TESTS := $(BIN)/python -m pytest --skipped=$(SKIPPED) $(if $(CI),--durations=15)

# After 40 failures the run stops: shared code is probably broken, and each further test would wait for a timeout.
RUN_OTHERS := $(RUN_TESTS) --maxfail 40

# In `make tools test`, the tools are installed at the same time as the packages, and only `others` waits for them.
# With another target, as in `make clean test`, the steps run in sequence.
# They also do if the system or the Python is unsuitable. Otherwise npm's output would bury the advice.
CAN_TEST = [ "$$(uname)" = Linux ] && { [ -e $(ROUTER) ] || { $(HAS_NEW_PYTHON) && $(HAS_VENV); }; }
ifneq ($(filter test tools,$(MAKECMDGOALS)),)
ifeq ($(filter-out test tools,$(MAKECMDGOALS)),)
ifneq ($(shell $(CAN_TEST) && echo yes),)
MAKEFLAGS += --jobs=6
endif
endif
endif

.PHONY: linux
linux:
	@[ "$$(uname)" = Linux ] || { echo "Wampha's own tests need Linux; run them in a container or a virtual machine" >&2; exit 1; }

.PHONY: test-plan
test-plan: # say which system packages are missing, and change nothing
	@echo "wampha: make test installs Python and npm packages into this checkout, and no system package"
	@$(DEBIAN) --check $(DEBIAN_GROUPS) || true

.PHONY: before-tests test-images pure others
before-tests: linux lint-python lint-backend docs $(if $(HAS_NODE),lint-js js)
	@rm -f $(SKIPPED)

pure: before-tests
	@output=$$(nice $(RUN_TESTS) --numprocesses 2 --dist worksteal --hypothesis-seed 0 $(PURE) 2>&1); status=$$?; \
		printf '\n%s\n' "$$output"; exit $$status

# The images need no Python package, so they are built during the installation, which uses only one core.
# If this fails, the tests try again and report the error.
test-images: $(if $(filter tools,$(MAKECMDGOALS)),debian-tools)
	@$(PYTHON) -S -c 'from tests.helm.images import prebuild; prebuild()' 2>/dev/null || true

others: before-tests test-images .venv-websocket/.ready $(filter tools,$(MAKECMDGOALS))
	@$(RUN_OTHERS) -m alone $(OTHERS); alone=$$?; \
	$(RUN_OTHERS) --numprocesses 6 --dist loadfile --no-loadscope-reorder \
		-m "not alone" $(OTHERS) && exit $$alone

.PHONY: lint-python lint-backend lint-js
lint-python: $(READY)
	$(BIN)/ruff check .
	$(BIN)/mypy

lint-backend: $(READY) .venv-inbox/.ready
	$(BIN)/mypy --python-executable .venv-inbox/bin/python --cache-dir .mypy_cache/inbox $(INBOX)/backend.py

lint-js: $(JS_CLIENT)/dist/node.js $(INBOX)/node_modules/.package-lock.json
	npm run --silent --prefix $(JS_CLIENT) lint
	npm run --silent --prefix $(INBOX) lint
