# The steps of `make test`, `make test-all` and `make lint`. The Makefile includes this file.
# Each run of pytest is a simple command, so that make can pass SIGTERM on to it.

# Each worker needs up to 1 GB of memory, so a large machine uses only some of its cores.
CORES ?= $(shell cores=$$(nproc 2>/dev/null || echo 2); echo $$((cores < 4 ? cores : 4)))

# The additional worker starts with the real clusters, which mostly wait (tests/support/schedule.py).
RUN_FIRST_TIER = $(BIN)/python -m pytest --skipped=$(SKIPPED) --tier 1 --quiet \
	--numprocesses $(shell expr $(CORES) + 1) --dist worksteal

# In the second tier, PURE tests start no cluster. They run with low priority, beside the others.
PURE := tests/unit tests/model tests/simulation tests/fuzz tests/manual tests/project tests/chaos/test_report.py \
	tests/endurance/test_checks.py $(addprefix tests/helm/test_,chart.py check.py last_release.py persistence.py upgrades.py)
OTHERS := $(addprefix --ignore=,$(PURE))

# A test with real nodes needs about a third of a core. With more than two for each core, nodes would lose their leases.
CLUSTERS = $(shell expr $(CORES) + $(CORES))

# Each run of pytest appends the tests that it skips to this file. In CI, it also lists the slowest tests and files.
SKIPPED := .pytest_cache/skipped
RUN_TESTS := $(BIN)/python -m pytest --skipped=$(SKIPPED) $(if $(CI),--durations=15)

# The second tier leaves out each costly group that has passed with the same files (tests/support/groups.py).
GROUPS = $(PYTHON) -S -m tests.support.groups
unless_left_out = $(if $(filter $(1),$(shell $(GROUPS) left-out)),,$(2))

# After 40 failures the run stops: shared code is probably broken, and each further test would wait for a timeout.
# Two runs share the terminal, so neither prints a percentage.
RUN_SECOND_TIER = $(RUN_TESTS) --tier 2 --maxfail 40 --quiet -o console_output_style=classic $(shell $(GROUPS) options)

# These goals and their steps run in sequence, even with --jobs.
ifneq ($(filter test-all test-rest others-alone,$(MAKECMDGOALS)),)
.NOTPARALLEL:
endif

.PHONY: linux
linux:
	@[ "$$(uname)" = Linux ] || { echo "Wampha's own tests need Linux; run them in a container or a virtual machine" >&2; exit 1; }

.PHONY: test-plan
test-plan: # say which system packages are missing, and change nothing
	@echo "wampha: make test-all installs Python and npm packages into this checkout, and no system package"
	@$(DEBIAN) --check $(DEBIAN_GROUPS) || true

.PHONY: forget-skips test-rest before-tests test-images websocket-cases pure others others-alone others-together
forget-skips:
	@rm -f $(SKIPPED)

test-rest: linux forget-skips $(TESTABLE) # run the second tier: all of `make test-all` that `make test` leaves out
	@$(MAKE) --no-print-directory --jobs=4 pure others
	@$(GROUPS) report
	@$(BIN)/python -m tests.support.skips $(SKIPPED)
	@[ -n "$(HAS_NODE)" ] || echo "The lint of JavaScript was skipped too: it needs npm, and Node.js 26 or newer."
	@echo "make release-check runs the long tests and the simulator's planted faults."

.PHONY: record-groups
record-groups: linux $(READY) test-images websocket-cases # run the costly groups whose files have changed, and record those that pass
	@$(BIN)/python -m tests.support.groups record

before-tests: $(READY) .venv-inbox/.ready $(if $(HAS_NODE),js $(INBOX)/node_modules/.package-lock.json)

# The pure tests end first, so the checks that no test needs follow them.
pure: before-tests
	@nice $(RUN_SECOND_TIER) --numprocesses $(CORES) --dist worksteal $(PURE)
	@nice $(MAKE) --no-print-directory lint-backend docs $(if $(HAS_NODE),lint-js)

# The images need no Python package, so they are built during the installation.
# If this fails, the tests try again and report the error.
test-images:
	@$(call unless_left_out,images,$(PYTHON) -S -c 'from tests.helm.images import prebuild; prebuild()' 2>/dev/null || true)

websocket-cases: $(READY)
	@$(call unless_left_out,websocket,$(MAKE) --no-print-directory --silent .venv-websocket/.ready)

others: before-tests test-images websocket-cases
	@$(MAKE) --no-print-directory --keep-going others-alone others-together

others-alone:
	@$(RUN_SECOND_TIER) -m alone $(OTHERS)

others-together:
	@$(RUN_SECOND_TIER) -m 'not alone' --numprocesses $(CLUSTERS) --dist loadfile --no-loadscope-reorder $(OTHERS)

.PHONY: lint-python lint-backend lint-js
lint-python: $(TESTABLE)
	$(BIN)/ruff check .
	$(BIN)/python -m tools.docs.lint
	$(BIN)/mypy

lint-backend: $(READY) .venv-inbox/.ready
	$(BIN)/mypy --python-executable .venv-inbox/bin/python --cache-dir .mypy_cache/inbox $(INBOX)/backend.py

lint-js: $(JS_CLIENT)/dist/node.js $(INBOX)/node_modules/.package-lock.json
	npm run --silent --prefix $(JS_CLIENT) lint
	npm run --silent --prefix $(INBOX) lint
