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
WORKERS_PER_CORE = 1
# These tests mostly wait for real processes, so one worker would leave its core idle.
integration emergencies autolock moving: WORKERS_PER_CORE = 2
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

.PHONY: help lock build packages test-packages run test scenarios integration models search quick check newest lowest lint types-linux types-darwin refresh docs moving emergencies autolock systemd simulate recoveries vaults alerts rotations months dashboards space ablation mutants thrash thrash-long bench screenshots clean

help:
	@echo "make run          start three local nodes and open the dashboard"
	@echo "make test         run the core tests, which show that each part works (about two minutes)"
	@echo "make quick        check the generated files, and run the tests closest to the changes since the last commit,"
	@echo "                  or since BASE=main (about a minute)"
	@echo "make check        run the linters, the core tests and the scenarios"
	@echo "make packages     build a .deb and an archive with their own Python in dist/; ARCH='amd64 arm64' builds both,"
	@echo "                  FORMATS=archive only one format, HEIC=1 adds the extra heic, and FAST=1 compresses less"
	@echo
	@echo "Maintenance (DEVELOPERS.md):"
	@echo "make lint         check format, lint, types and import layers"
	@echo "make refresh      rewrite the generated pages, vectors of new messages, screens, rows and transcripts that are"
	@echo "                  out of date; ONLY='screens rows' picks some"
	@echo "make docs         refresh only the pages and vectors"
	@echo "make lock         update the versions of the dependencies in constraints.txt"
	@echo "make build        install dfs-core and dfs-tui into .venv, and build a wheel in dist/"
	@echo "make bench        run the benchmarks; results are printed and saved in bench/results/"
	@echo "make screenshots  take the manual's pictures; ALL=1 adds other views in screenshots/all/"
	@echo "make clean        remove what the other targets created (never your data)"
	@echo
	@echo "More tests (tests/README.md):"
	@echo "make scenarios    run the tests outside the core that need only Python"
	@echo "make integration  run the tests that need real processes, other programs, root or the git history"
	@echo "make models       run the simulations and model tests with their fixed seeds"
	@echo "make newest       run a selection of tests on the newest Python; WITH=3.13 picks one, and TESTS=tests runs all"
	@echo "make lowest       run the same tests with the oldest Python and dependencies that pyproject.toml allows"
	@echo "make moving       test importing and verifying buckets from real MinIO, Garage and SeaweedFS servers;"
	@echo "                  SEEDS=50 runs more seeds of its random operations (half a minute each)"
	@echo "make emergencies  follow every procedure of docs/emergencies.md on four real nodes (some minutes)"
	@echo "make autolock     repeat the tests of power cuts, damage, full disks and emergencies with autolock on"
	@echo "make test-packages  build the packages, install them outside the checkout and run nodes from them"
	@echo "make systemd      install, upgrade and remove the .deb as the manual says, on Debian machines with a real systemd;"
	@echo "                  needs root and debootstrap; DEB=FILE tests that package instead of building one"
	@echo
	@echo "Searching for faults:"
	@echo "make search       run the property tests with new random examples"
	@echo "make simulate     simulate SEEDS=1000 clusters in virtual time: crashes, network cuts, data loss, bad disks;"
	@echo "                  with LOG=seeds.txt, an interrupted run resumes where it stopped"
	@echo "make recoveries   simulate emergencies and their documented recovery on SEEDS=1000 clusters; also takes LOG"
	@echo "make rotations    mix rotations, absent nodes and reboots in SEEDS=100 clusters, and restore each"
	@echo "make vaults       restore from copies of the vaults of SEEDS=1000 simulated clusters; also takes LOG"
	@echo "make alerts       check the alerts of SEEDS=1000 simulated clusters over weeks of failures; also takes LOG"
	@echo "make months       simulate people who work in a synced folder, SEEDS=1000 times"
	@echo "make dashboards   compare the dashboard with the command line on real nodes, SEEDS=20 times (a minute each)"
	@echo "make space        add and delete data on small disks, and check the space account, SEEDS=20 times (two minutes each)"
	@echo "make thrash       kill, pause, disconnect and fill up NODES=5 real nodes for SECONDS=300"
	@echo "make thrash-long  upgrade, encrypt, reboot, damage and restore NODES=10 real nodes and a vault that are in use"
	@echo "                  for MINUTES=60; they hold GB=12 of the files in SOURCES='/usr /opt'"
	@echo "make ablation     disable each safeguard in turn, check that a test fails without it, and find new seeds"
	@echo "make mutants      check that the tests catch small changes to the source; ONLY=dfs_core/store runs a subset"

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

test-packages: $(INSTALLED_DEV)
	$(BIN)/python -m tools.packages --formats archive $(if $(shell command -v dpkg-deb),deb) --fast
	$(BIN)/python -m tools.packages --formats archive --heic --fast --output build/packages/heic
	$(BIN)/python -m pytest $(JUNIT_OPTION) tests/system/packages

run: $(INSTALLED)
	@echo "Starting the dashboard"
	@$(BIN)/dfs-tui

test: $(INSTALLED_TEST)
	@echo "Running the core tests, which take about two minutes"
	@echo "Others: make scenarios, make integration, make models; see make help"
	@$(PYTEST) -m 'core and $(ONLY_PYTHON)' $(CORE)

scenarios: $(INSTALLED_DEV)
	@$(PYTEST) -m 'not core and $(ONLY_PYTHON)'

integration: $(INSTALLED_DEV)
	$(PYTEST) -m 'integration and not model and not autolock'

models: $(INSTALLED_DEV)
	$(PYTEST) -m 'model and not autolock and not ablation'

search: $(INSTALLED_DEV)
	DFS_TEST_SEARCH=1 $(PYTEST) --timeout 600 -m hypothesis

lint: $(INSTALLED_DEV)
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	@$(MAKE) --no-print-directory --jobs 2 types-linux types-darwin
	$(BIN)/lint-imports

types-linux types-darwin: types-%: $(INSTALLED_DEV)
	$(BIN)/mypy --platform $* $(if $(filter darwin,$*),--cache-dir .mypy_cache/darwin)

refresh: $(INSTALLED_DEV)
	$(BIN)/python -m tests.refresh $(ONLY)

docs: $(INSTALLED_DEV)
	$(BIN)/python -m tests.refresh pages vectors

quick: $(INSTALLED_DEV)
	$(BIN)/ruff check --quiet .
	$(BIN)/python -m tests.refresh --check
	$(BIN)/python -m tests.quick $(BASE)

check: lint test scenarios

newest lowest: | $(VENV)/bin/python
	$(BIN)/python -m tests.environments $@ --workers $(PYTEST_WORKERS) $(if $(WITH),--python $(WITH)) $(JUNIT_OPTION) $(TESTS)

moving: $(INSTALLED_DEV)
	DFS_MOVING_SEEDS=$(if $(filter file,$(origin SEEDS)),,1-$(SEEDS)) $(PYTEST) --timeout 600 tests/system/s3_import

emergencies: $(INSTALLED_DEV)
	$(PYTEST) --timeout 300 -m 'not autolock' tests/system/emergencies

# Naming the files only saves each worker the time for importing the rest.
autolock: $(INSTALLED_DEV)
	$(PYTEST) --timeout 300 -m autolock \
		$$(grep -rlE 'autolock|encrypted_' --include 'test_*.py' $(addprefix tests/,cluster process soak/simulation system/emergencies unit) | sort)

systemd: $(INSTALLED_DEV)
	@$(BIN)/python -m tests.system.systemd.machines
	$(if $(DEB),,@$(BIN)/python -m tools.packages --formats deb --fast)
	DFS_DEB='$(DEB)' $(BIN)/python -m pytest -n 2 --dist loadfile --timeout 1800 tests/system/systemd

SEEDS ?= 1000
simulate: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.simulation.seeds 1-$(SEEDS) $(if $(LOG),--log $(LOG))

recoveries: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.simulation.seeds 1-$(SEEDS) --recovery $(if $(LOG),--log $(LOG))

vaults: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.simulation.seeds 1-$(SEEDS) --vaults $(if $(LOG),--log $(LOG))

alerts: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.simulation.seeds 1-$(SEEDS) --alerts $(if $(LOG),--log $(LOG))

rotations: $(INSTALLED_DEV)
	DFS_ROTATION_SEEDS=1-$(if $(filter file,$(origin SEEDS)),100,$(SEEDS)) $(PYTEST) tests/cluster/server/recovery/test_secrets_model.py tests/cluster/server/cluster_lock/test_locking_model.py

months: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.sync_model 1-$(SEEDS) $(if $(LOG),--log $(LOG))

dashboards: $(INSTALLED_DEV)
	DFS_DASHBOARD_SEEDS=1-$(if $(filter file,$(origin SEEDS)),20,$(SEEDS)) $(BIN)/python -m pytest -x tests/unit/tui/test_real_cluster.py

space: $(INSTALLED_DEV)
	DFS_SPACE_SEEDS=1-$(if $(filter file,$(origin SEEDS)),20,$(SEEDS)) $(BIN)/python -m pytest -x tests/process/server/space

SECONDS ?= 300
NODES ?= 5
thrash: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.thrash --nodes $(NODES) $(SECONDS) $(SEED)

MINUTES ?= 60
GB ?= 12
SOURCES ?= /usr /opt
thrash-long: NODES = 10
thrash-long: $(INSTALLED_DEV)
	$(BIN)/python -m tests.soak.thrash.long --minutes $(MINUTES) --gigabytes $(GB) --nodes $(NODES) $(if $(DIR),--directory $(DIR)) $(SOURCES)

ablation: $(INSTALLED_DEV)
	$(BIN)/python -m tests.ablations --search
	$(PYTEST) -m ablation
	$(BIN)/python -m tests.soak.simulation.recovery_ablations
	$(BIN)/python -m tests.soak.simulation.alert_ablations

mutants: $(INSTALLED_DEV)
	$(BIN)/python -m tests.mutants $(ONLY)

bench: $(INSTALLED_DEV)
	$(LOCKED_PIP) install --editable '.[bench]'
	$(BIN)/python -m bench

screenshots: $(INSTALLED_DEV)
	$(BIN)/python -m tools.screenshots.make $(if $(ALL),--all)

clean:
	rm -rf $(VENV) dist build *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache bench/results
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
