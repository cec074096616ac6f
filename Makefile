# Commands for developers. `make demo` and `make test` install what they need on a Debian or Ubuntu
# machine with a Rust toolchain and a C compiler.

CARGO ?= cargo
TRIPLE := $(shell rustc -vV | sed -n 's/^host: //p')
ifeq ($(TRIPLE),)
$(error rustc is not in PATH: $(if $(SUDO_USER),run make without sudo; it calls sudo where it needs root,install Rust, for example with rustup))
endif
TARGET_DIR := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)
DEBUG = $(TARGET_DIR)/$(TRIPLE)/debug
OPTIMISED_PROGRAM = $(or $(SWARMLET_BIN),$(TARGET_DIR)/$(TRIPLE)/release/swarmlet)
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

# One target for each file. `make test-fast` also runs them, with their seeds.
FUZZ_TARGETS = $(basename $(notdir $(wildcard lb/fuzz/targets/*.rs)))

# Makes targets one after the other, until one fails. Prints how long each took, and all durations again at the end.
# With `root` as the second argument, sudo asks for its password once, at the start.
stages = +@$(if $(2),integration-tests/keep-sudo $$$$ || exit;) times=; for stage in $(1); do \
		began=$$(date +%s); $(MAKE) --no-print-directory $$stage; status=$$?; \
		took="$$stage $$(($$(date +%s) - began)) s"; times="$${times:+$$times, }$$took"; \
		[ $$status -eq 0 ] || { echo "== $@ FAILED in $$stage: $$times"; exit $$status; }; \
		echo "== $$took"; \
	done; echo "== $@ passed: $$times"

.PHONY: help build deb release demo check check-format check-scripts check-clippy advisories fuzz mutants \
	test test-long test-core test-fast test-loopback test-packets test-tour test-hosts test-prepare test-prerequisites test-build test-runner \
	test-units test-scenarios test-raft test-daemons test-crates test-prepare-long test-slow test-simulation \
	test-other-hosts test-kernel test-docker test-programs test-s3 \
	faults-doc generate kernel-program record-interfaces static deny \
	bench bench-core bench-lb bench-tls bench-outliers bench-mesh bench-network bench-node bench-cluster bench-scale bench-binaries

# The compiler's allocator is faster with huge pages, which most systems give only on request.
demo check-clippy test-build: export MALLOC_CONF = thp:always,metadata_thp:always

help: ## Lists the targets.
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile | expand -t 14

build: ## Builds the static binary, optimised.
	$(CARGO) build --release --locked

deb: build ## Builds the Debian package, in target/debian.
	packaging/deb/build $(TARGET_DIR)/$(TRIPLE)/release/swarmlet $(VERSION)-1 $(TARGET_DIR)/debian

PLATFORMS = linux-amd64 linux-arm64 macos-amd64 macos-arm64
DIST = $(TARGET_DIR)/dist

release: ## Builds programs, packages, install.sh and checksums in target/dist, to be published at ADDRESS=URL.
	@test -n '$(ADDRESS)' || { echo "ADDRESS is missing: run make release ADDRESS=https://example.com/swarmlet"; exit 1; }
	rm -rf '$(DIST)'
	for platform in $(PLATFORMS); do \
		packaging/release/compile $$platform '$(DIST)'/swarmlet-$(VERSION)-$$platform || exit 1; \
	done
	packaging/release/assemble '$(DIST)' $(VERSION) '$(ADDRESS)'

# For the workflows in .github. The tag is in the variable TAG.
.PHONY: release-prerequisites check-tag publish prepare-github check-workflows test-share
release-prerequisites:
	integration-tests/install-packages build-essential crossbuild-essential-$(if $(filter aarch64-%,$(TRIPLE)),amd64,arm64) python3-venv rpm

check-tag:
	packaging/release/publish check $(VERSION)

publish:
	packaging/release/publish upload $(VERSION) '$(DIST)'

prepare-github:
	.ci/prepare-github

# Not part of `make check`, which needs no micromamba.
test-long: check-workflows
check-workflows: ## Lints GitHub's workflows; needs actionlint or micromamba.
	.ci/check-workflows

demo: ## Starts three nodes and ten containers on this machine, and sends requests; Ctrl-C ends it.
	$(CARGO) run --locked --config .cargo/demo.toml -- demo $(ARGS)

check: ## Formatting, lints of Rust, shell and Python, and licences. Installs the linters.
	$(call stages,check-format check-scripts check-clippy deny)

check-format:
	$(CARGO) fmt --all --check

check-scripts:
	.ci/check-scripts

# With a separate directory, it can run during a build or a test.
check-clippy:
	$(CARGO) clippy --target-dir '$(TARGET_DIR)/clippy' --workspace --all-targets --locked --keep-going -- -D warnings

fuzz: ## Random requests for the Docker API, then each target of the balancer for 60 s (FOR=N; needs cargo-fuzz and nightly).
	PROPTEST_CASES=10000 $(CARGO) test --locked -p swarmlet-docker-api fuzz::
	@command -v cargo-fuzz >/dev/null || { echo "cargo-fuzz is missing: run cargo install cargo-fuzz --locked"; exit 1; }
	@$(CARGO) +nightly --version >/dev/null 2>&1 || { echo "the nightly compiler is missing: run rustup toolchain install nightly"; exit 1; }
	cd lb && for target in $(FUZZ_TARGETS); do \
		mkdir -p fuzz/corpus/$$target && \
		$(CARGO) +nightly fuzz run $$target fuzz/corpus/$$target fuzz/seeds/$$target -- -max_total_time=$(or $(FOR),60) || exit 1; \
	done

# A sample of the changes that cargo-mutants can make: every fiftieth.
PACKAGE = core
SHARD = 0/50

mutants: ## Makes small changes to the code and lists those that no test notices (PACKAGE=lb, SHARD=1/50, FILE=core/src/nodes/clock.rs).
	@command -v cargo-mutants >/dev/null || $(CARGO) install cargo-mutants --locked
	$(CARGO) mutants --output $(TARGET_DIR) \
		$(if $(FILE),--workspace --file $(FILE),--package swarmlet-$(PACKAGE) --sharding round-robin --shard $(SHARD)) \
		-- $(if $(filter lb lb/%,$(PACKAGE) $(FILE)),--lib)

kernel-program: ## Compiles the BPF objects after a change of their C sources; needs clang-14 and libbpf-dev.
	network/compile-bpf

generate: ## Generates the code of the messages, docs/reference/commands.md and the man pages again, after a change of a .proto file, a setting or a flag.
	UPDATE_GOLDEN=1 $(CARGO) test --locked -p swarmlet-codegen
	UPDATE_GOLDEN=1 $(TEST) --bin swarmlet -- args::reference:: args::man::

record-interfaces: ## Lists what the released PROGRAM=PATH offers, in cli/tests/releases/interfaces/RELEASE (RELEASE=NAME).
	@test -x '$(PROGRAM)' -a -n '$(RELEASE)' || { echo "run make record-interfaces PROGRAM=PATH RELEASE=format-4"; exit 1; }
	RELEASED_PROGRAM='$(abspath $(PROGRAM))' RELEASE='$(RELEASE)' $(TEST) --test daemons interfaces::slow_record -- --nocapture

deny:
	$(CARGO) fetch --locked
	.ci/cargo-deny --offline check licenses bans sources

advisories: ## Known vulnerabilities of dependencies; fetches RustSec's list, so it is not part of check.
	.ci/cargo-deny check advisories

# All tests use one build. Each command selects the whole workspace, and then the targets to run by their
# unique names. Selecting packages would change the features of shared dependencies and build them again.
# After a failure, the other targets still run, so that one run shows all failures.
TEST = $(CARGO) test --workspace --locked --no-fail-fast
# The same with a fixed seed (SEED=N chooses another). It repeats tests that only missed a time limit.
RUN = CARGO='$(CARGO)' integration-tests/run-tests
# Cargo builds as the user, and starts the tests as root: through sudo, if necessary.
AS_ROOT = $(CURDIR)/integration-tests/as-root
runner = --config 'target.$(TRIPLE).runner = ["$(AS_ROOT)"$(1)]'
RUN_AS_ROOT = $(RUN) $(call runner,)
# The same build. Only `cargo build` lists the sources of a program, by which tests on hosts see that it is current.
BUILD = $(CARGO) build --workspace --locked --exclude swarmlet-bench

# Test targets are found by their files, so each new one belongs to a suite.
CRATES := $(shell sed -n '/^members = /{s/.*\[//;s/[]",]//g;p}' Cargo.toml)
test_names = $(basename $(notdir $(patsubst %/main.rs,%,$(wildcard $(1:%=%/tests/*.rs) $(1:%=%/tests/*/main.rs)))))
SCENARIO_TESTS = $(call test_names,compat/compose core proto)
# Tests of BPF programs, which need root.
KERNEL_TESTS = steering packets
CRATE_TESTS = $(filter-out s3_servers $(KERNEL_TESTS) $(SCENARIO_TESTS),\
	$(call test_names,$(filter-out integration-tests,$(CRATES))))
HOST_TESTS = $(filter-out machines,$(call test_names,integration-tests))

# The name of a test or of its module moves it to `make test-long`.
SKIP_LONG = --skip ::slow_ --skip as_root_ --skip real_engine::
# The tests on hosts that `make test` runs. `make test-long` runs all others.
TOUR = tour:: demo:: faults::writes::all_managers_killed_during_200_writes_lose_no_acknowledged_one \
	https::an_application_is_updated_and_its_certificate_renewed_without_a_failed_request \
	faults::alone::without_any_manager_containers_come_back_and_a_rebooted_host_serves

RELEASES = $(sort $(shell grep -rhoE '"[0-9a-f]{8}"' integration-tests/tests/clusters/upgrade*))

# Tests mostly wait, so more of them run at the same time than there are processors.
LOOPBACK_THREADS = 3
DAEMON_THREADS = 4
# Most of these threads wait: integration-tests/src/shared.rs decides how many tests use hosts at a time.
# There must be more threads than tests that call `alone`, or the others run one by one.
HOST_THREADS = 64
TOGETHER = $(MAKE) --no-print-directory --jobs --output-sync=target

test: ## Fast and loopback tests, packets on the kernel path, and a tour of the features on hosts (needs root or sudo).
	$(call stages,test-prepare static test-fast test-loopback test-packets test-tour,root)

test-long: ## All tests that `make test` leaves out, except test-soak, test-template and those on virtual machines (needs root or sudo, and micromamba).
	$(call stages,test-prepare-long test-simulation test-slow test-programs test-s3 test-kernel test-docker test-other-hosts test-sid-engine,root)

test-hosts: ## All tests that need root: those of `make test` and of `make test-long`.
	$(call stages,test-prepare-long test-packets test-tour test-kernel test-docker test-other-hosts test-sid-engine,root)

# Only this selects a package: the unit tests of the workspace would need all crates.
test-core: ## Units and scenarios of core, and a sample of its simulations. It builds no other crate.
	SEED=$(or $(SEED),2) PROPTEST_RNG_SEED=$(or $(SEED),2) PROPTEST_CASES=$(or $(PROPTEST_CASES),8) MIXED_RUNS=$(or $(MIXED_RUNS),6) \
		$(CARGO) test --package swarmlet-core --locked --no-fail-fast --lib --test simulated -- --quiet $(SKIP_LONG) --skip disturbed::

test-fast: ## Units, properties and scenarios: for every change.
	$(TEST) --no-run --lib --bin swarmlet $(SCENARIO_TESTS:%=--test %)
	+$(TOGETHER) test-runner test-units test-scenarios

# One part after the other: the tests of Raft keep both processors busy, and managers then lose their leader.
test-loopback: ## Managers, balancers and clusters of daemons, on loopback.
	$(TEST) --no-run --lib $(CRATE_TESTS:%=--test %)
	$(call stages,test-raft test-daemons test-crates)

test-packets: test-prerequisites ## The kernel path with real packets, in network namespaces.
	$(RUN_AS_ROOT) --test packets

# One at a time. On two processors, two of these tests at once each take twice as long, and nodes miss heartbeats.
test-tour: test-prerequisites ## One cluster of hosts under load uses the main features; the demo; acknowledged writes; a renewal; a reboot.
	$(BUILD) --bins --test clusters
	$(RUN_AS_ROOT) --test clusters -- $(TOUR) --test-threads=1

test-simulation: ## The long simulations of core, with a new seed unless SEED=N names one.
	SEED=$(or $(SEED),$(shell date +%s)) $(RUN) --test simulated -- ::slow_
	PROPTEST_CASES=96 $(RUN) --test simulated -- retries:: deployments::

# Downloads leave the processors to the compiler.
test-prepare:
	+$(MAKE) --no-print-directory --jobs test-prerequisites test-build

# The tests of upgrades run as root, who may have no toolchain to build the releases.
test-prepare-long:
	integration-tests/install-prerequisites long
	+$(MAKE) --no-print-directory test-build
	for commit in $(RELEASES); do integration-tests/build-release $$commit || exit; done

test-prerequisites:
	integration-tests/install-prerequisites

# What `make test` runs. The stages of `make test-long` build their other targets themselves.
test-build:
	$(TEST) --no-run --lib --bin swarmlet $(patsubst %,--test %,$(SCENARIO_TESTS) $(CRATE_TESTS) packets clusters)
	$(BUILD) --bins --test clusters

test-runner:
	integration-tests/test-run-tests

test-units:
	$(RUN) --lib --bin swarmlet -- --skip raft:: $(SKIP_LONG)

test-scenarios:
	$(RUN) $(SCENARIO_TESTS:%=--test %) -- $(SKIP_LONG)

test-raft:
	$(RUN) --lib -- raft:: $(SKIP_LONG) --test-threads=$(LOOPBACK_THREADS)

test-daemons:
	$(RUN) --test daemons -- $(SKIP_LONG) --test-threads=$(DAEMON_THREADS)

test-crates:
	$(RUN) $(patsubst %,--test %,$(filter-out daemons,$(CRATE_TESTS))) -- $(SKIP_LONG) --test-threads=$(LOOPBACK_THREADS)

test-slow:
	$(RUN) --lib $(patsubst %,--test %,$(filter-out simulated,$(SCENARIO_TESTS) $(CRATE_TESTS))) -- ::slow_ --test-threads=2

# Every SHARES-th module of the long tests on hosts, so that all of them run within that many days.
SHARES = 4
SHARE_OF_MODULES = $(TEST) -q $(HOST_TESTS:%=--test %) -- --list $(TOUR:%=--skip %) | \
	sed -n 's/::[^:]*: test$$/::/p' | sort -u | awk '(NR + $(SHARE)) % $(SHARES) == 0'

test-share: ## `make test-long` with today's quarter of its tests on hosts. SHARE=0 to 3 chooses one.
	+$(MAKE) --no-print-directory test-long SHARE=$(or $(SHARE),$(shell echo $$(($$(date +%s) / 86400 % $(SHARES)))))

# One of them uses the traffic generator of the benchmarks.
test-other-hosts:
	$(CARGO) build --workspace --locked --bin bench
	$(RUN_AS_ROOT) $(HOST_TESTS:%=--test %) -- $(if $(SHARE),$$($(SHARE_OF_MODULES))) $(TOUR:%=--skip %) --test-threads=$(HOST_THREADS)

.PHONY: test-soak
test-soak: ## Five hosts with a replicated PostgreSQL under random faults (MINUTES=60, SEED=N). It must fail with REPLICATION=async.
	integration-tests/install-prerequisites soak
	$(BUILD) --bins --test clusters
	SEED=$(or $(SEED),$(shell date +%s)) SWARMLET_SOAK_MINUTES=$(or $(MINUTES),60) SWARMLET_SOAK_REPLICATION=$(or $(REPLICATION),sync) \
		$(TEST) $(call runner,) --test clusters -- postgres_ha::soak:: --ignored --nocapture

.PHONY: test-sid-engine
ON_SID_ENGINE = , "env", "PATH=/var/cache/swarmlet-tests/engine:$(PATH):/usr/sbin:/sbin", "SWARMLET_TEST_STORE=containerd"
SID_ENGINE_TESTS = tour:: engines:: from_source:: updates::images:: faults::registry:: selftest::a_ring_of_five
test-sid-engine: ## The tour, the tests of images and `selftest` on the Docker of Debian sid, with the containerd image store.
	integration-tests/install-prerequisites engine
	$(BUILD) --bins --test clusters
	$(RUN) $(call runner,$(ON_SID_ENGINE)) --test clusters -- $(SID_ENGINE_TESTS) --test-threads=1

# Unit tests of the benchmarks and of other programs. They would make the build of `make test` longer.
test-programs:
	$(RUN) --bins

test-s3:
	$(RUN) --test s3_servers

test-kernel:
	$(RUN_AS_ROOT) $(patsubst %,--test %,$(filter-out packets,$(KERNEL_TESTS)))
	$(RUN_AS_ROOT) --lib $(CRATE_TESTS:%=--test %) -- as_root_

ON_A_HOST = , "$(DEBUG)/hosts", "1"
test-docker:
	$(RUN) $(call runner,$(ON_A_HOST)) --test runtimes -- real_engine::

static: test-build
	@if ldd $(DEBUG)/swarmlet 2>&1 | grep -Eq 'statically linked|not a dynamic executable'; \
	then echo "swarmlet is statically linked"; \
	else echo "swarmlet is not statically linked:"; ldd $(DEBUG)/swarmlet; exit 1; fi

faults-doc: test-build ## Writes target/faults.md from the measurements of the last test-hosts.
	$(TEST) -q --test clusters -- --list --skip script:: --skip writers:: faults:: package:: leader_is_killed a_leaving_node grace:: by_hand:: no_connection_lost:: \
		| $(DEBUG)/faults-doc >$(TARGET_DIR)/faults.md

.PHONY: test-machines test-verifiers test-arm64
# A test takes half a minute on an emulated processor. These depend most on the kernel; `TESTS=::` runs all.
TESTS = data_and_the_clients_address data_arrives_without_offloads both_ends_learn_a_small_mtu a_padded_rst \
	all_targets_refuse a_deleted_container a_connection_of_the_relay a_draining_target \
	work_without_the_daemon remove_leaves_nothing the_syn_of_a_mac a_firewall_in_front a_lost_host_are_reset
test-verifiers: ## The tests of the kernel path on the kernels of Debian 12 and 13, in virtual machines (as root; not in CI).
	$(TEST) --config 'target.$(TRIPLE).runner = ["$(CURDIR)/integration-tests/on-kernels"]' --test packets -- --test-threads=1 $(TESTS)

# The optimised program: on an emulated processor, the other one misses its heartbeats when it is busy.
ON_MACHINES = SWARMLET_BIN='$(OPTIMISED_PROGRAM)' SWARMLET_MACHINES_STEPS='$(STEPS)' $(TEST) --test machines -- --ignored --nocapture
test-machines: test-verifiers ## Also installs, upgrades, reboots and removes a cluster on two virtual machines (as root; not in CI).
	integration-tests/install-prerequisites packages
	$(if $(SWARMLET_BIN),,$(CARGO) build --release --locked)
	$(BUILD) --bins --test machines
	$(ON_MACHINES)

test-arm64: release-prerequisites ## `selftest` on two virtual machines, of which the manager runs the released program for arm64 (as root; not in CI).
	packaging/release/compile linux-arm64 '$(TARGET_DIR)/swarmlet-arm64'
	$(if $(SWARMLET_BIN),,$(CARGO) build --release --locked)
	$(BUILD) --bins --test machines
	SWARMLET_MACHINES_ARM64='$(abspath $(TARGET_DIR))/swarmlet-arm64' $(ON_MACHINES)

.PHONY: test-template
test-template: ## Applies the Terraform template to moto (needs root or sudo, and micromamba; not in CI). ARGS='-k upgrade' selects cases.
	integration-tests/template/run $(ARGS)

# Benchmarks write their reports to target/bench. ROUNDS=N sets the number of rounds, and ARGS=--help lists the options.
BENCH_OUT = $(abspath $(TARGET_DIR))/bench
BENCH = SWARMLET_BIN='$(OPTIMISED_PROGRAM)' $(DEBUG)/bench $(@:bench-%=%) --out $(BENCH_OUT) $(if $(ROUNDS),--rounds $(ROUNDS)) $(ARGS)

bench: bench-core bench-lb bench-tls bench-outliers bench-mesh bench-network bench-node bench-cluster bench-scale ## Every benchmark (as root).

bench-core: ## Decisions over large clusters, and how their time grows.
	SWARMLET_BENCH_OUT=$(BENCH_OUT) $(CARGO) bench --locked -p swarmlet-core --bench passes --bench placement

bench-lb: bench-binaries ## The balancer compared with HAProxy, nginx and nft (as root; 20 minutes).
	$(BENCH)

bench-tls: bench-binaries ## The cost of HTTPS and of routes, compared with HAProxy and nginx (as root).
	$(BENCH)

bench-outliers: bench-binaries ## One bad server of ten, compared with HAProxy and nginx (as root; 8 minutes a round).
	$(BENCH)

bench-mesh: bench-binaries ## Published ports on both paths, compared with nft and HAProxy (as root; 5 minutes).
	$(BENCH)

bench-network: bench-binaries ## Networks on both paths, compared with Docker Swarm's overlay network (as root; 7 minutes).
	$(BENCH)

bench-node: bench-binaries ## A node's balancer: 1,000 ports published, 20 upgrades under load (as root; 5 minutes).
	$(BENCH)

bench-cluster: bench-binaries ## A cluster compared with Docker Swarm on the same engines (as root; 15 minutes). ARGS=--moves: a volume's move. ARGS=--images: a built image. ARGS=--backups: live backups.
	$(BENCH)

bench-scale: bench-binaries ## Idle nodes compared with Docker Swarm; 100 nodes with 1,000 tasks (as root; 10 minutes). ARGS=--nodes=200.
	$(BENCH)

bench-binaries:
	integration-tests/bench/install-bench-prerequisites
	$(if $(SWARMLET_BIN),,$(CARGO) build --release --locked)
	$(CARGO) build --workspace --locked --bin bench --bin test-reaper
