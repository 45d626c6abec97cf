# `make` alone lists the targets.
.DEFAULT_GOAL := help
.PHONY: help run test test-full lint fmt bench bench-meta bench-moves bench-failover bench-hot-keys bench-scripts \
	bench-backup bench-import bench-standby bench-overload bench-write-acks bench-users bench-instructions soak fleet \
	bench-keys audit clients fuzz proto commands settings problems operations metrics interfaces package \
	fixtures mutations

# If make dies for any reason, the kernel signals the script that replaces the recipe.
BOUND := exec setpriv --pdeathsig TERM --

help: ## Show this list
	@echo "codis: a Redis proxy. Available targets:"
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  make \1|\2/p' Makefile | while IFS='|' read -r a b; do printf '%-26s %s\n' "$$a" "$$b"; done

run: ## Run two Redis masters with replicas, the proxy and its metadata group on this machine, until Ctrl-C
	@$(BOUND) scripts/run.sh

test: $(if $(filter 1,$(LINT)),lint) ## Run every kind of test at a small size; T=PATTERN builds and runs only these
	@scripts/test.sh small

test-full: ## Run all tests at their full size, on all releases; a second run skips what has passed
	@scripts/test.sh full

lint: ## Check formatting, links, Rust, JavaScript, Python, and shell scripts if shellcheck is installed
	@scripts/lint.sh

audit: ## Check the dependencies against the RustSec advisories, which it downloads
	@scripts/audit.sh

fmt: ## Format the code
	cargo fmt --all

proto: ## Regenerate the Rust types of the .proto files
	CODIS_WRITE_PROTO=1 T=the_generated_types_are scripts/test.sh small

commands: ## Regenerate the command table and docs/reference/commands.md from the checked-in classes and facts
	cargo run --locked -q -p codis-proxy --example gen_commands

settings: ## Regenerate the tables of docs/reference/proxy-settings.md from proxy/dataplane/src/config/settings.rs
	CODIS_WRITE_SETTINGS=1 T=the_page_says_what_the_table_of_settings scripts/test.sh small

problems: ## Regenerate the table of docs/reference/problems.md from meta/problems/src/catalogue.rs
	CODIS_WRITE_PROBLEMS=1 T=the_reference_page_lists_every_problem scripts/test.sh small

operations: ## Regenerate the table of docs/reference/operations.md from meta/state/src/operations/table.rs
	CODIS_WRITE_OPERATIONS=1 T=the_page_of_operations scripts/test.sh small

metrics: ## Regenerate docs/reference/metrics.md from what the programs export
	CODIS_WRITE_METRICS=1 T=the_page_of_metrics scripts/test.sh small

interfaces: ## Regenerate meta/tests/interfaces/promised.txt, the snapshot of the public interfaces
	CODIS_WRITE_INTERFACES=1 T=the_interfaces_are scripts/test.sh small

bench-instructions: ## Compare the engine's instructions per request with bench/instructions.txt
	@bench/instructions.sh

bench: ## Compare CPU per request with the peers, and update the docs; PART=latency|stalls|connections|memory|shards
	@scripts/bench.sh $(PART)

bench-meta: ## Measure the metadata group: latency and rate of changes, 1,000 proxies, 500 groups; five minutes
	@scripts/bench-cluster.sh meta

bench-moves: ## Compare slot moves with Valkey: keys per second, effect on clients, large keys; about ten minutes
	@scripts/bench-cluster.sh moves

bench-backup: ## Compare a backup and a restore with redis-cli --rdb and a server that loads the files; five minutes
	@scripts/bench-cluster.sh backup

bench-import: ## Compare an import as a replica with one that scans its source; ten minutes
	@scripts/bench-cluster.sh import

bench-keys: ## Measure the time and the error of `codis-admin keys memory`; two minutes
	@scripts/bench-cluster.sh keys

bench-standby: ## Measure a standby's lag, its cost beside a continuous backup, and a switchover; seven minutes
	@scripts/bench-cluster.sh standby

bench-overload: ## Compare an overloaded Redis with one behind a proxy, for clients that retry; four minutes
	@scripts/bench-cluster.sh overload

bench-hot-keys: ## Compare one Redis with a proxy that caches hot keys; about seven minutes
	@scripts/bench-hot-keys.sh

bench-scripts: ## Measure what the checks of scripts cost the servers; under a minute
	@scripts/bench-scripts.sh

bench-write-acks: ## Compare writes per second with and without write_acks; about a minute
	@scripts/bench-write-acks.sh

bench-users: ## Measure how exactly a limit holds, and what a flood costs another user; three minutes
	@scripts/bench-users.sh

bench-failover: ## Failovers beside Sentinel, and between regions; hours, or less with ROUNDS=10 or FAULT=killed
	@scripts/bench-cluster.sh failover $(if $(FAULT),--alone --faults $(FAULT)) \
		$(if $(ROUNDS)$(FAULT),--rounds $(or $(ROUNDS),20))
	@$(if $(FAULT),:,scripts/bench-cluster.sh distance $(if $(ROUNDS),--rounds $(ROUNDS)))

package: ## Build a Debian package in target/package; see docs/operating/install.md for other ways to install
	@scripts/package.sh

fixtures: ## Keep what the programs of RELEASE=0.6 store, as fixtures for the tests of later releases
	@scripts/fixtures.sh $(RELEASE)

soak: ## Run long fault tests, checks and simulations; CODIS_FAULT_SECONDS=600, SEEDS=1000000
	@scripts/soak.sh

fleet: ## Run random histories on real servers; SEEDS=100, SEED=first, PAIRS=1, RELEASE=0.6 or OF=FOLDER
	@$(BOUND) scripts/fleet.sh

mutations: ## Break each guarantee in the work tree for a moment, and expect a test to fail; GUARANTEE=3
	@$(BOUND) python3 loadtest/mutations/run.py $(GUARANTEE)

clients: ## Test client libraries, also during faults, and 85 applications with a plain Redis and with clusters
	@scripts/clients.sh
	@scripts/clients-faults.sh

fuzz: ## Fuzz the parser and the engine; SECONDS_EACH=60; installs cargo-fuzz if it is missing
	@scripts/fuzz.sh
