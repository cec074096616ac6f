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
stages = +@times=; for stage in $(1); do \
		began=$$(date +%s); $(MAKE) --no-print-directory $$stage; status=$$?; \
		took="$$stage $$(($$(date +%s) - began)) s"; times="$${times:+$$times, }$$took"; \
		[ $$status -eq 0 ] || { echo "== $@ FAILED in $$stage: $$times"; exit $$status; }; \
		echo "== $$took"; \
	done; echo "== $@ passed: $$times"

# Each of these runs the suite or the group of its name: see integration-tests/runner/suites.py.
SUITE_TARGETS = test-fast test-loopback test-packets test-tour test-simulation test-docker test-soak test-cuts test-engine \
	test-verifiers test-release

.PHONY: help build deb release demo check check-format check-scripts check-clippy advisories fuzz mutants \
	test test-long qualify test-core test-hosts test-share test-sid-engine test-machines test-arm64 test-template $(SUITE_TARGETS) \
	faults-doc generate kernel-program record-interfaces deny python \
	bench bench-core bench-lb bench-tls bench-distance bench-outliers bench-mesh bench-network bench-node bench-cluster bench-commands bench-scale bench-binaries

# The compiler's allocator is faster with huge pages, which most systems give only on request.
demo check-clippy test test-long qualify $(SUITE_TARGETS): export MALLOC_CONF = thp:always,metadata_thp:always

help: ## Lists the targets.
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile | expand -t 19

build: ## Builds the static binary, optimised.
	$(CARGO) build --release --locked

deb: build ## Builds the Debian package, in target/debian.
	packaging/deb/build $(TARGET_DIR)/$(TRIPLE)/release/swarmlet $(VERSION)-1 $(TARGET_DIR)/debian

PLATFORMS = linux-amd64 linux-arm64 macos-amd64 macos-arm64
DIST = $(TARGET_DIR)/dist
PREVIOUS_PACKAGE = $(TARGET_DIR)/previous.deb

release: ## Builds programs, packages, install.sh and checksums in target/dist, to be published at ADDRESS=URL.
	@test -n '$(ADDRESS)' || { echo "ADDRESS is missing: run make release ADDRESS=https://example.com/swarmlet"; exit 1; }
	rm -rf '$(DIST)'
	for platform in $(PLATFORMS); do \
		packaging/release/compile $$platform '$(DIST)'/swarmlet-$(VERSION)-$$platform || exit 1; \
	done
	packaging/release/assemble '$(DIST)' $(VERSION) '$(ADDRESS)'

# For the workflows in .github. The tag is in the variable TAG.
.PHONY: release-prerequisites check-tag previous-package publish prepare-github check-workflows
release-prerequisites:
	integration-tests/install-packages build-essential crossbuild-essential-$(if $(filter aarch64-%,$(TRIPLE)),amd64,arm64) python3-venv rpm

check-tag:
	packaging/release/publish check $(VERSION)

previous-package:
	packaging/release/publish previous $(VERSION) '$(PREVIOUS_PACKAGE)'

publish:
	packaging/release/publish upload $(VERSION) '$(DIST)'

prepare-github:
	.ci/prepare-github

# Not part of `make check`, which needs no micromamba.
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

generate: ## Generates the code of the messages, commands.md, compose-keys.md, metrics.md and the man pages again, after a change of a .proto file, a setting, a flag or a metric.
	UPDATE_GOLDEN=1 $(CARGO) test --locked -p swarmlet-codegen
	UPDATE_GOLDEN=1 $(TEST) --bin swarmlet -- args::reference:: args::man::
	UPDATE_GOLDEN=1 $(TEST) --lib -- metrics::reference_tests::
	UPDATE_GOLDEN=1 $(TEST) --test translation -- extension_keys::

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
TEST = $(CARGO) test --workspace --locked --no-fail-fast

# Tests start in other directories, so paths become absolute.
absolute = $(if $(2),$(1)='$(abspath $(2))')
RUN = CARGO='$(CARGO)' $(call absolute,SWARMLET_BIN,$(SWARMLET_BIN)) $(call absolute,SWARMLET_TEST_ENGINE,$(ENGINE)) \
	$(if $(STEPS),SWARMLET_MACHINES_STEPS='$(STEPS)') integration-tests/run-tests $(if $(ONLY),--only '$(ONLY)')
RESUME = $(if $(AGAIN),,--resume)

test test-long qualify test-hosts test-share test-sid-engine test-machines test-arm64 $(SUITE_TARGETS): python
python:
	@command -v python3 >/dev/null || integration-tests/install-packages python3

# A fresh clone has no use for the compiler's incremental state, and writing it takes time.
ifeq ($(wildcard $(DEBUG)/incremental/*),)
test test-long qualify: export CARGO_INCREMENTAL ?= 0
endif

test: ## Fast and loopback tests, packets on the kernel path, and a tour of the features on hosts (needs root or sudo).
	$(RUN) short

test-long: ## The tests that take long, with the optimised program on hosts (needs root or sudo, and micromamba). It resumes, unless AGAIN=1.
	$(RUN) $(RESUME) long

qualify: ## Every test, with the optimised program or SWARMLET_BIN=PATH (needs root or sudo, and micromamba). It resumes, unless AGAIN=1.
	$(RUN) $(RESUME) qualify

$(SUITE_TARGETS):
	$(RUN) $(@:test-%=%)

test-fast: ## Units, properties and scenarios: for every change. ONLY='TEXT...' chooses tests by their names, in every suite.
test-loopback: ## Managers, balancers and clusters of daemons, on loopback.
test-packets: ## The kernel path with real packets, in network namespaces.
test-tour: ## One cluster of hosts under load uses the main features; the demo; acknowledged writes; a renewal; a reboot.
test-engine: ## The tour, the tests of images and `selftest` with the programs in ENGINE=DIRECTORY, by default the Docker of Debian sid.
test-verifiers: ## The tests of the kernel path on the kernels of Debian 12 and 13, in virtual machines. SUITES=bookworm chooses one.

test-sid-engine: test-engine

test-simulation: export SEED ?= $(shell date +%s)
test-simulation: ## The long simulations of core, with a new seed unless SEED=N names one.

test-cuts: export SWARMLET_CUTS = $(or $(CUTS),17)
test-cuts: ## Power cuts at random moments of six commands (CUTS=17 for each, SEED=N).

test-soak: export SEED ?= $(shell date +%s)
test-soak: export SWARMLET_SOAK_MINUTES = $(or $(MINUTES),60)
test-soak: export SWARMLET_SOAK_REPLICATION = $(or $(REPLICATION),sync)
test-soak: ## Five hosts with a replicated PostgreSQL under random faults (MINUTES=60, SEED=N). It must fail with REPLICATION=async.

test-release: export SWARMLET_DIST = $(abspath $(DIST))
test-release: export SWARMLET_PREVIOUS_PACKAGE = $(abspath $(wildcard $(PREVIOUS_PACKAGE)))
test-release: override SWARMLET_BIN = $(DIST)/swarmlet-$(VERSION)-linux-$(shell dpkg --print-architecture)
test-release: ## Upgrades to the files of `make release` from the previous release, and runs the tour and `selftest` with them.

test-hosts: ## The tests on hosts of both suites, with the optimised program.
	$(RUN) optimised-tour hosts clocks

test-share: ## `make test-long` with today's quarter of its tests on hosts. SHARE=0 to 3 chooses one.
	$(RUN) --share $(or $(SHARE),$(shell echo $$(($$(date +%s) / 86400 % 4)))) long

test-machines: ## Installs, upgrades, reboots and removes clusters on virtual machines, also on small ones.
	$(RUN) machines

test-arm64: release-prerequisites ## `selftest` on two virtual machines, of which the manager runs the released program for arm64 (as root).
	packaging/release/compile linux-arm64 '$(TARGET_DIR)/swarmlet-arm64'
	SWARMLET_MACHINES_ARM64='$(abspath $(TARGET_DIR))/swarmlet-arm64' $(RUN) --only a_cluster_is_installed machines

test-template: ## Applies the Terraform template to moto (needs root or sudo, and micromamba). ARGS='-k upgrade' selects cases.
	integration-tests/template/run $(ARGS)

# Only this selects a package: the unit tests of the workspace would need all crates.
test-core: ## Units and scenarios of core, and a sample of its simulations. It builds no other crate.
	SEED=$(or $(SEED),2) PROPTEST_RNG_SEED=$(or $(SEED),2) PROPTEST_CASES=$(or $(PROPTEST_CASES),8) MIXED_RUNS=$(or $(MIXED_RUNS),6) \
		$(CARGO) test --package swarmlet-core --locked --no-fail-fast --lib --test simulated -- --quiet --skip ::slow_ --skip disturbed::

faults-doc: ## Writes target/faults.md from the measurements of the last test-hosts.
	$(TEST) -q --test clusters --no-run
	$(TEST) -q --test clusters -- --list --skip script:: faults:: package:: leader_is_killed a_leaving_node grace:: by_hand:: no_connection_lost:: \
		upgrade::hosts_of postgres_ha::failover postgres_ha::reboot \
		| $(DEBUG)/faults-doc >$(TARGET_DIR)/faults.md

# Benchmarks write their reports to target/bench. ROUNDS=N sets the number of rounds, and ARGS=--help lists the options.
BENCH_OUT = $(abspath $(TARGET_DIR))/bench
BENCH = SWARMLET_BIN='$(OPTIMISED_PROGRAM)' $(DEBUG)/bench $(@:bench-%=%) --out $(BENCH_OUT) $(if $(ROUNDS),--rounds $(ROUNDS)) $(ARGS)

bench: bench-core bench-lb bench-tls bench-distance bench-outliers bench-mesh bench-network bench-node bench-cluster bench-commands bench-scale bench-wal ## Every benchmark (as root).

bench-core: ## Decisions over large clusters, and how their time grows.
	SWARMLET_BENCH_OUT=$(BENCH_OUT) $(CARGO) bench --locked -p swarmlet-core --bench passes --bench placement

bench-lb: bench-binaries ## The balancer compared with HAProxy, nginx and nft (as root; 20 minutes).
	$(BENCH)

bench-tls: bench-binaries ## The cost of HTTPS and of routes, compared with HAProxy and nginx (as root).
	$(BENCH)

bench-distance: bench-binaries ## Transfers with round trips of 20 to 200 ms, compared with HAProxy and nginx (as root; 5 minutes a round).
	$(BENCH)

bench-outliers: bench-binaries ## One bad server of ten, compared with HAProxy and nginx (as root; 8 minutes a round).
	$(BENCH)

bench-mesh: bench-binaries ## Published ports on both paths, compared with nft and HAProxy (as root; 5 minutes).
	$(BENCH)

bench-network: bench-binaries ## Networks on both paths, compared with Docker Swarm's overlay network (as root; 7 minutes).
	$(BENCH)

bench-node: bench-binaries ## A node's balancer: 1,000 ports published, 20 upgrades under load (as root; 5 minutes).
	$(BENCH)

bench-cluster: bench-binaries ## A cluster compared with Docker Swarm on the same engines (as root; 15 minutes). ARGS=--moves: a volume's move. ARGS=--images: a built image. ARGS=--backups: live backups. ARGS=--deploy: a changed line.
	$(BENCH)

bench-commands: bench-binaries ## Commands through each interface, compared with Docker and plain tools (as root; 25 minutes).
	$(BENCH)

bench-scale: bench-binaries ## Idle nodes compared with Docker Swarm; 100 nodes with 1,000 tasks (as root; 10 minutes). ARGS=--nodes=200.
	$(BENCH)

bench-wal: ## What a continuous backup costs PostgreSQL and the daemon, and the time of a restore (as root; 10 minutes).
	integration-tests/install-prerequisites soak
	$(if $(SWARMLET_BIN),,$(CARGO) build --release --locked)
	SWARMLET_BIN='$(OPTIMISED_PROGRAM)' $(CARGO) test --workspace --locked --test clusters -- --ignored --nocapture continuous::benchmark

bench-binaries:
	integration-tests/bench/install-bench-prerequisites
	$(if $(SWARMLET_BIN),,$(CARGO) build --release --locked)
	$(CARGO) build --workspace --locked --bin bench --bin test-reaper
