# The commands of `make suite WHAT=NAME` and `make soak WHAT=NAME`. The Makefile includes this file.
# Without a valid name, it prints the lines that begin with "## suite" or "## soak".

# These tests mostly wait for real processes, so one worker would leave its core idle.
MOSTLY_WAITING := integration emergencies autolock s3-import

## suite Suites of tests with fixed seeds:
## suite   quick            the generated files, and the tests nearest to the changes
## suite                    since the last commit or since BASE=main (about a minute)
define suite.quick
$(BIN)/ruff check --quiet .
$(BIN)/python -m tests.refresh --check
$(BIN)/python -m tests.quick $(BASE)
endef

## suite   integration      tests that need processes, programs, root or git history
suite.integration = $(PYTEST) -m 'integration and not model and not autolock'

## suite   models           simulations and model tests
suite.models = $(PYTEST) -m 'model and not autolock and not ablation'

## suite   emergencies      each procedure of docs/emergencies.md on four real nodes
suite.emergencies = $(PYTEST) --timeout 300 -m 'not autolock' tests/system/emergencies

## suite   autolock         power cuts, damage, full disks and emergencies with autolock
# Naming the files only saves each worker the time for importing the rest.
suite.autolock = $(PYTEST) --timeout 300 -m autolock $$(grep -rlE 'autolock|encrypted_' --include 'test_*.py' \
	$(addprefix tests/,cluster process soak/simulation system/emergencies unit) | sort)

## suite   s3-import        imports from real MinIO, Garage and SeaweedFS servers
suite.s3-import = $(PYTEST) --timeout 600 tests/system/s3_import

## suite   packages         the built packages, installed outside the checkout
define suite.packages
$(BIN)/python -m tools.packages --formats archive $(if $(shell command -v dpkg-deb),deb) --fast
$(BIN)/python -m tools.packages --formats archive --heic --fast --output build/packages/heic
$(BIN)/python -m pytest $(JUNIT_OPTION) tests/system/packages
endef

## suite   systemd          the manual's installation on Debian machines with systemd;
## suite                    needs root; DEB=FILE tests an existing package
define suite.systemd
@$(BIN)/python -m tests.system.systemd.machines
$(if $(DEB),,@$(BIN)/python -m tools.packages --formats deb --fast)
DFS_DEB='$(DEB)' $(BIN)/python -m pytest -n 2 --dist loadfile --timeout 1800 tests/system/systemd
endef

## suite   newest-versions  a selection of tests on the newest Python and dependencies;
## suite                    WITH=3.13 picks the Python, and TESTS=tests runs all tests
## suite   lowest-versions  the same on the oldest ones that pyproject.toml allows
in_environment = $(BIN)/python -m tests.environments $(1) --workers $(PYTEST_WORKERS) $(if $(WITH),--python $(WITH)) \
	$(JUNIT_OPTION) $(TESTS)
suite.newest-versions = $(call in_environment,newest)
suite.lowest-versions = $(call in_environment,lowest)

## suite   benchmarks       prints its results, and saves them in bench/results/
define suite.benchmarks
$(LOCKED_PIP) install --editable '.[bench]'
$(BIN)/python -m bench
endef

# $(call seeds,DEFAULT) is the range of seeds to try.
seeds = 1-$(or $(SEEDS),$(1))
LOG_OPTION = $(if $(LOG),--log $(LOG))
SIMULATE = $(BIN)/python -m tests.soak.simulation.seeds $(call seeds,1000)

## soak Searches in virtual time, with SEEDS=1000. LOG=FILE resumes an interrupted one:
## soak   cluster-faults    crashes, network cuts, data loss and bad disks
## soak   recoveries        emergencies, and the manual's steps after them
## soak   vault-restores    restores from copies of the vaults
## soak   alert-delivery    whether alerts arrive and are true, over weeks of failures
## soak   synced-folders    people who work in a synced folder on several machines
## soak   cluster-events    synced folders during restarts, purges, restores and lost chunks; SEEDS=200
soak.cluster-faults = $(SIMULATE) $(LOG_OPTION)
soak.recoveries = $(SIMULATE) --recovery $(LOG_OPTION)
soak.vault-restores = $(SIMULATE) --vaults $(LOG_OPTION)
soak.alert-delivery = $(SIMULATE) --alerts $(LOG_OPTION)
soak.synced-folders = $(BIN)/python -m tests.soak.sync_model $(call seeds,1000) $(LOG_OPTION)
soak.cluster-events = $(BIN)/python -m tests.soak.sync_model.events $(call seeds,200) $(LOG_OPTION)

## soak Other searches:
## soak   random-examples   the property tests, with new examples
soak.random-examples = DFS_TEST_SEARCH=1 $(PYTEST) --timeout 600 -m hypothesis

## soak   secret-rotation   rotations, locking, absent nodes and reboots; SEEDS=100
soak.secret-rotation = DFS_ROTATION_SEEDS=$(call seeds,100) $(PYTEST) \
	tests/cluster/server/recovery/test_secrets_model.py tests/cluster/server/cluster_lock/test_locking_model.py

## soak   dashboard         compares the dashboard with `ls` and `status`; SEEDS=20
soak.dashboard = DFS_DASHBOARD_SEEDS=$(call seeds,20) $(BIN)/python -m pytest -x tests/unit/tui/test_real_cluster.py

## soak   space-accounting  adds and deletes on small disks; SEEDS=20, two minutes each
soak.space-accounting = DFS_SPACE_SEEDS=$(call seeds,20) $(BIN)/python -m pytest -x tests/process/server/space

## soak   s3-import         imports after random changes; SEEDS=50, half a minute each
soak.s3-import = DFS_MOVING_SEEDS=$(call seeds,50) $(suite.s3-import)

## soak   process-faults    kills, pauses, cuts off and fills real nodes under load;
## soak                     NODES=5 SECONDS=300, and SEED=N to repeat a run
soak.process-faults = $(BIN)/python -m tests.soak.thrash --nodes $(or $(NODES),5) $(or $(SECONDS),300) $(SEED)

## soak   long-run          all features on real nodes, from an upgrade to a restore;
## soak                     NODES=10 MINUTES=60 GB=12 SOURCES='/usr /opt'
soak.long-run = $(BIN)/python -m tests.soak.thrash.long --minutes $(or $(MINUTES),60) --gigabytes $(or $(GB),12) \
	--nodes $(or $(NODES),10) $(if $(DIR),--directory $(DIR)) $(or $(SOURCES),/usr /opt)

## soak Tests of the tests:
## soak   ablations         removes each safeguard, and expects a test to fail
define soak.ablations
$(BIN)/python -m tests.ablations --search
$(PYTEST) -m ablation
$(BIN)/python -m tests.soak.simulation.recovery_ablations
$(BIN)/python -m tests.soak.simulation.alert_ablations
endef

## soak   mutants           the same for small changes of the code; ONLY=dfs_core/store
soak.mutants = $(BIN)/python -m tests.mutants $(ONLY)
