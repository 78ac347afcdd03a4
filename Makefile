# `make run` opens the dashboard and `make test` runs the core tests. Both set up .venv on first use.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
INSTALLED := $(VENV)/.installed
INSTALLED_TEST := $(VENV)/.installed-test
INSTALLED_DEV := $(VENV)/.installed-dev
SETTING_UP := $(VENV)/.setting-up
PIP_LOG := $(VENV)/pip.log
# The versions to install. With `make LOCK=`, pip takes the newest ones that pyproject.toml allows.
LOCK := constraints.txt
# Unlike --constraint, these also reach the build backend: the first in old releases of pip, the second in new ones.
LOCKED_PIP = PIP_CONSTRAINT="$(LOCK) $$PIP_CONSTRAINT" PIP_BUILD_CONSTRAINT="$(LOCK) $$PIP_BUILD_CONSTRAINT" \
	$(BIN)/python -m pip --quiet --disable-pip-version-check
CORES := $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN 2>/dev/null || echo 2)
WORKERS_PER_CORE = $(if $(filter $(MOSTLY_WAITING),$(WHAT)),2,1)
# At most 8 workers. Each needs up to 1 GB.
PYTEST_WORKERS ?= $(shell wanted=$$(($(CORES) * $(WORKERS_PER_CORE))); echo $$((wanted < 8 ? wanted : 8)))
# With `make test JUNIT=FILE`, pytest writes the result and the duration of each test to that file.
JUNIT =
JUNIT_OPTION = $(if $(JUNIT),--junitxml="$(JUNIT)")
# With `make scenarios WHOLE=1`, the tests that are marked `pairwise` or `sampled` run all their cases.
WHOLE =
PYTEST = $(BIN)/python -m pytest -n $(PYTEST_WORKERS) --dist loadgroup --max-worker-restart 0 -o cache_dir=$(VENV)/pytest \
	$(JUNIT_OPTION) $(if $(WHOLE),--whole)
# These would change pytest before tests/support/isolation.py can replace the environment.
unexport PYTEST_ADDOPTS PYTEST_PLUGINS PYTEST_DISABLE_PLUGIN_AUTOLOAD PYTHONPATH PYTHONOPTIMIZE PYTHONWARNINGS
# Without .pyc files, every node and command recompiles the whole program, which doubles a node's startup time.
unexport PYTHONDONTWRITEBYTECODE

# `make test` runs the tests that tests/conftest.py marks `core`, and `make scenarios` the others. Naming the core's
# files only saves the time for importing the rest.
CORE := @tests/core.txt
ONLY_PYTHON := not integration and not model and not autolock

include tests/suites.mk

.PHONY: help run test scenarios lint check suite soak refresh lock screenshots build packages clean

help:
	@echo "make run          start three local nodes and open the dashboard"
	@echo
	@echo "make test         run the core tests (about two minutes)"
	@echo "make scenarios    run the other tests that need only Python"
	@echo "make lint         check format, lint, types and import layers"
	@echo "make check        run lint, test and scenarios"
	@echo "make suite        list the other suites of tests; WHAT=NAME runs one"
	@echo "make soak         list the long searches for faults; WHAT=NAME runs one"
	@echo
	@echo "make refresh      rewrite the generated files that are out of date"
	@echo "make lock         update the versions of the dependencies in constraints.txt"
	@echo "make screenshots  take the manual's pictures"
	@echo
	@echo "make build        install dfs into .venv, and build a wheel in dist/"
	@echo "make packages     build a .deb and an archive with their own Python in dist/;"
	@echo "                  options: ARCH='amd64 arm64', FORMATS=archive, HEIC=1 (adds"
	@echo "                  the extra heic), FAST=1 (compresses less)"
	@echo "make clean        remove what the other targets created (never your data)"

# While $(VENV) is being set up, $(SETTING_UP) holds the id of the process that does it. If that process is gone
# (Ctrl-C, power failure), the incomplete $(VENV) is deleted and set up again.
ifneq ($(wildcard $(SETTING_UP)),)
ifneq ($(shell kill -0 `cat $(SETTING_UP)` 2>/dev/null && echo yes),)
$(error Another make is setting up $(VENV); wait for it to finish)
endif
$(info The last setup was interrupted; starting over)
$(shell rm -rf $(VENV))
endif

$(VENV)/bin/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
		{ echo "dfs needs Python 3.11 or newer; try: make PYTHON=python3.12 $(MAKECMDGOALS)"; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.maxsize < 2**32)' || \
		{ echo "dfs needs a 64-bit system and a 64-bit Python, but $(PYTHON) has 32 bits"; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || \
		{ echo "Python cannot create virtual environments here; on Debian and Ubuntu: sudo apt install python3-venv"; exit 1; }
	@echo "Making a virtual environment in $(VENV)"
	@trap 'exit 130' INT; mkdir -p $(VENV); echo $$$$ >$(SETTING_UP); \
	$(PYTHON) -m venv $(VENV) 2>$(PIP_LOG) || { tail -1 $(PIP_LOG); exit 1; }; rm $(SETTING_UP)

# $(call install,PACKAGES,DESCRIPTION): pip's output goes to $(PIP_LOG); on failure, its first error lines are shown.
# --prefer-binary takes an older release with a wheel over a newer one that would have to be compiled.
define install
	@echo "Installing $(2)"
	@trap 'exit 130' INT; echo $$$$ >$(SETTING_UP); \
	$(LOCKED_PIP) install --prefer-binary $(1) >$(PIP_LOG) 2>&1; code=$$?; rm $(SETTING_UP); \
	if [ $$code -ne 0 ]; then grep '^ERROR' $(PIP_LOG) | head -3; \
		if grep -Eq 'Failed building wheel|metadata-generation-failed' $(PIP_LOG); then \
			echo "A package could not be built for this system; an older Python, or 'make LOCK= $(MAKECMDGOALS)', may find a wheel for it"; \
		elif grep -q 'Retrying' $(PIP_LOG); then echo "Downloading failed; is this machine online?"; fi; \
		echo "Installing failed; the full output of pip is in $(PIP_LOG)"; exit $$code; fi
endef

$(INSTALLED): pyproject.toml $(LOCK) | $(VENV)/bin/python
	$(call install,--editable .,dfs and what it needs; this is done once and takes half a minute)
	@$(BIN)/python -m compileall -q -j 0 dfs_core dfs_tui
	@touch $@

# Collecting the core compiles just the modules that it imports. Otherwise each worker would compile them all.
$(INSTALLED_TEST): pyproject.toml $(LOCK) | $(VENV)/bin/python
	$(call install,--no-compile --editable '.[test]',dfs and what its tests need; this is done once and takes a minute)
	@$(BIN)/python -m compileall -q dfs_core dfs_tui & $(BIN)/python -m pytest --collect-only -p no:cacheprovider $(CORE) >/dev/null 2>&1; wait
	@touch $@ $(INSTALLED)

$(INSTALLED_DEV): $(INSTALLED_TEST)
	$(call install,--editable '.[dev]',the linters and what the other tests need; this is done once)
	@touch $@

# This must also work while the lock has a merge conflict or contradicts pyproject.toml.
lock: LOCK =
lock: | $(VENV)/bin/python
	$(call install,uv,the resolver uv)
	@$(BIN)/python -m tools.lock

build: $(INSTALLED_DEV)
	$(LOCKED_PIP) wheel --no-deps --wheel-dir dist .

packages: $(INSTALLED)
	@$(BIN)/python -m tools.packages $(if $(ARCH),--arch $(ARCH)) $(if $(FORMATS),--formats $(FORMATS)) $(if $(HEIC),--heic) $(if $(FAST),--fast)

run: $(INSTALLED)
	@echo "Starting the dashboard"
	@$(BIN)/dfs-tui

test: $(INSTALLED_TEST)
	@echo "Running the core tests, which take about two minutes"
	@echo "Others: make scenarios, make suite, make soak; see make help"
	@$(PYTEST) -m 'core and $(ONLY_PYTHON)' $(CORE)

scenarios: $(INSTALLED_DEV)
	@$(PYTEST) -m 'not core and $(ONLY_PYTHON)'

lint: $(INSTALLED_DEV)
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin & darwin=$$!; \
		$(BIN)/mypy --platform linux; linux=$$?; wait $$darwin && exit $$linux
	$(BIN)/lint-imports

check: lint test scenarios

# Listing the names needs no environment. A wrong name is an error, so that a script cannot pass without running anything.
list_names = @sed -n 's/^\#\# $@ //p' tests/suites.mk; echo; \
	$(if $(WHAT),echo "Unknown name '$(WHAT)'. Run one with: make $@ WHAT=NAME" >&2; exit 2,echo "Run one with: make $@ WHAT=NAME")
suite: $(if $(value suite.$(WHAT)),$(INSTALLED_DEV))
soak: $(if $(value soak.$(WHAT)),$(INSTALLED_DEV))
suite soak:
	$(or $($@.$(WHAT)),$(list_names))

refresh: $(INSTALLED_DEV)
	$(BIN)/python -m tests.refresh $(ONLY)

screenshots: $(INSTALLED_DEV)
	$(BIN)/python -m tools.screenshots.make $(if $(ALL),--all)

clean:
	rm -rf $(VENV) dist build *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache bench/results
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
