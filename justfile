# Daily commands; `just` lists them.
default:
    @just --list

# Three sites on this machine: write, kill one, catch up, compare.
demo *ARGS:
    cargo run --locked -- demo {{ARGS}}

# Format, lint and test what has changed since a revision (default: the upstream branch, or main).
check *BASE:
    bin/check {{BASE}}

# Run some tests without building the rest, named as in bin/check: `just only drive`, `just only unit:isthmus-drill system:drills::sandbox`.
only +TESTS:
    bin/check --only {{TESTS}}

# The quick tests, which need no other programs.
test:
    cargo test --workspace --locked

# Regenerate the reference pages, docs/metrics.md, crds/ and the dashboards from the code.
docs:
    UPDATE_DOCS=1 cargo test --workspace --locked --test system -- --nocapture released::manual::reference:: the_openapi_document_is_current
    bin/chart-files

# Build the manual as a searchable book in target/book; `just book --open` shows it. Needs mdBook (`just tools`).
book *ARGS:
    bin/book {{ARGS}}

# The figures on this machine, beside the minio, garage and rclone on the path: `just bench --only put4k --ceph /srv/ceph`.
bench *ARGS:
    cargo bench --locked --profile dist -p isthmus --bench figures -- {{ARGS}}

# Check that two sites' memory, threads, descriptors and disk use level off in an hour: `just soak --previous BINARY`, `just soak --rate 500`.
soak *ARGS:
    cargo bench --locked --profile dist -p isthmus --bench figures -- --only soak {{ARGS}}

# Instructions of the store's hot paths against those recorded (Valgrind); `--record` records them anew.
instructions *ARGS:
    cargo test --workspace --locked --bench instructions -- {{ARGS}}

# The public suite ceph/s3-tests, where it is checked out: `just s3-suites ../s3-tests -k policy`.
s3-suites SUITE *ARGS:
    cargo build --locked
    storage-engine/tests/s3_clients/s3-tests.sh {{SUITE}} {{ARGS}}

# What a release has: tarball, image, list of dependencies, checksums. `just release target/debug/isthmus` takes a binary that is there.
release binary="":
    bin/release {{binary}}

# Install the third-party programs that tests and linters need (Debian, root, micromamba), or some: `just tools servers`.
tools *GROUPS:
    .ci/install {{GROUPS}}

# All slow tests of the CI tier, or those whose name matches: `just slow drills::sandbox`.
slow name="":
    python3 .ci/ignored_tests.py 'slow|needs .*' {{quote(name)}}

# The long tests of the release tier, or those whose name matches: `just long manifests::chart`.
long name="":
    python3 .ci/ignored_tests.py --jobs 2 --timeout 3600 'release: (?!needs ).*' {{quote(name)}}

# What CI runs for a change. `just ci --all` leaves nothing out, and `just ci scripts clippy` runs some steps.
ci *STEPS:
    bash .ci/run {{STEPS}}

# What must pass before a release, including all of CI. It repeats a step only if its inputs have changed: `just release-check --status`.
release-check *STEPS:
    bin/release-check {{STEPS}}

# The simulator over many seeds of one simulated hour each, and what went wrong in them: `just world 10000`.
world seeds="2000":
    SIM_SEEDS={{seeds}} cargo test --workspace --locked --test simulation -- --include-ignored --nocapture sim_links:: sim_ordered:: --skip _replay

# One seed again: `just replay 0x5eed`.
replay seed:
    SEED={{seed}} cargo test --workspace --locked --test simulation sim_replay -- --include-ignored --nocapture

# The real shell, frames and TLS of two or three sites under a simulated network: `just wire 500`.
wire seeds="100":
    WIRE_SEEDS={{seeds}} cargo test --workspace --locked --test simulation -- --include-ignored --nocapture wire:: wire_verdicts::verdicts --skip _replay

# Simulate deciding sites, takeovers and synchronous replication on the real store: `just wire-coordination 100`.
wire-coordination seeds="30":
    WIRE_SEEDS={{seeds}} cargo test --workspace --locked --test simulation -- --include-ignored --nocapture wire_coordination:: --skip finds::

# One seed of either again, by the line that a failure printed: `just wire-again 0x31e0003 wire_replay`.
wire-again seed test:
    SEED={{seed}} cargo test --workspace --locked --test simulation wire::{{test}} -- --include-ignored --exact --nocapture

# Changed inputs at every reader of requests, documents, drives and messages, so many seconds each (property tests get 50 cases per second): `just fuzz 600`.
fuzz seconds="60":
    FUZZ_SECONDS={{seconds}} PROPTEST_CASES=$((50 * {{seconds}})) cargo test --workspace --locked --lib --test engine --test takeover fuzz -- --include-ignored --nocapture

# Real processes under kill -9, pauses and a bad network: `just kill 1000`.
kill kills="200":
    KILLS={{kills}} cargo test --workspace --locked --test system -- --include-ignored --nocapture --test-threads 1 faults::drives:: faults::mesh:: faults::one_store::

# A run of kills again, by the seed that a failure printed.
kill-again seed test:
    SEED={{seed}} cargo test --workspace --locked --test system {{test}} -- --include-ignored --nocapture

# Compare real sites with a model through cuts, wipes, restores and months: `just recovery 1-50`, `just recovery 21 --way rules --keep`.
recovery *ARGS="1-8 10 12-15 17 19 27 29":
    .ci/install clients
    cargo build --locked
    e2e/recovery/run.sh "${CARGO_TARGET_DIR:-target}/debug/isthmus" {{ARGS}}

# Lose sites behind HAProxy while an operator pastes what they print, and account for every write: `just outages 1-50 --jobs 8`.
outages *ARGS="1-26":
    .ci/install applications servers
    cargo build --locked
    e2e/recovery/outages.sh "${CARGO_TARGET_DIR:-target}/debug/isthmus" {{ARGS}}

# Kill a site during a backlog, and let restic, Delta and others check their data (Debian, root): `just applications --kills 2`.
applications *ARGS:
    .ci/install debian everyday servers applications litestream
    cargo build --locked
    e2e/recovery/applications.sh "${CARGO_TARGET_DIR:-target}/debug/isthmus" {{ARGS}}

# Code of one module (link, journal, version) changed at random; the tests of its crate must notice (cargo install --locked cargo-mutants).
# Minutes for each change: `just mutants link --shard 0/50` does a fiftieth; what is changed stands in .cargo/mutants.toml.
mutants module *ARGS:
    PROPTEST_DISABLE_FAILURE_PERSISTENCE=1 cargo mutants -p {{ if module == "version" { "storage-model" } else { "isthmus-" + module } }} -F 'src/{{module}}' {{ARGS}} -- {{ if module == "version" { "--lib version::" } else { "--tests" } }}

# Simulated drives that hang, are pulled, replaced, put back and healed under load: `just drives 1000`.
drives seeds="200":
    DRIVE_SEEDS={{seeds}} cargo test --workspace --locked --test engine -- --include-ignored --nocapture simulator::drives_that_are_lost simulator::tiers_ simulator::redundancy:: read_only::a_store

# Simulate pools that are added, filled, drained and removed under load and power cuts: `just pools 500`.
pools seeds="100":
    POOL_SEEDS={{seeds}} cargo test --workspace --locked --test engine growth:: -- --include-ignored

# Simulate competing primaries and elections: `just takeover 200`.
takeover seeds="50":
    TAKEOVER_SEEDS={{seeds}} CONSENSUS_SEEDS={{seeds}} cargo test --locked -p storage-cluster -p storage-consensus -p test-support -- --include-ignored random:: recovery::

# Bugs planted on purpose; the simulators and the wire ring must find each.
planted-bugs:
    cargo test --workspace --locked --test simulation -- --include-ignored --nocapture sim_planted:: wire_planted:: wire_verdicts::finds wire_coordination::finds
    cargo test --workspace --locked --test engine -- --include-ignored --nocapture planted:: finds_injected_bugs
    cargo test --workspace --locked --test system -- --include-ignored --nocapture finds_injected_bugs

# Test the pods in kind clusters: `just e2e`, `just e2e smoke`, `just e2e list`. See e2e/clusters/README.md.
e2e *ARGS:
    bash e2e/clusters/kind.sh {{ARGS}}

alias clusters := e2e

# Test migrations and sites on external stores with more seeds and kills: `just external 200 20`.
external seeds="100" kills="10":
    ISTHMUS_SEEDS={{seeds}} ISTHMUS_KILLS={{kills}} ISTHMUS_MIGRATE_KILLS={{kills}} ISTHMUS_MIGRATE_SEEDS={{kills}} cargo test --workspace --locked --test system -- --include-ignored --nocapture external_stores::simulation:: migration::migrate::differential:: migration::migrate::under_load::kills_ external_stores::site::a_site_on_minio_survives

# Test against a real Ceph gateway, in a Debian that the first run makes below FOLDER (root, debootstrap, 1.5 GB).
ceph FOLDER PORT="7480":
    #!/usr/bin/env bash
    set -euo pipefail
    trap 'tests/external_targets/ceph.sh stop "{{FOLDER}}"' EXIT
    url=$(tests/external_targets/ceph.sh start "{{FOLDER}}" {{PORT}} | tail -1)
    ISTHMUS_CEPH=$url python3 .ci/ignored_tests.py 'release: needs Ceph'
    .ci/install debian clients everyday azurite
    cargo build --locked
    e2e/recovery/external.sh "${CARGO_TARGET_DIR:-target}/debug/isthmus" test --ceph {{PORT}} --postgres

# Test against real Vault and OpenTofu's AWS provider. The first run installs them (micromamba, 2 GB).
services:
    .ci/install services aws-provider
    cargo test --workspace --locked --test system -- integrations::services:: site_replication::replication_calls::opentofu --include-ignored --nocapture

# Test conditionalWrites and synchronous with deltalake and OpenTofu under kill -9. The first run installs them (micromamba, 2 GB).
guarantees commits="600" rounds="100":
    .ci/install tables
    ISTHMUS_COMMITS={{commits}} ISTHMUS_LOCK_ROUNDS={{rounds}} cargo test --workspace --locked --test system -- --include-ignored --nocapture guarantees::delta:: guarantees::opentofu::

# Measure forwarded conditional writes and synchronous writes of 4 KiB over a link with a round trip of 50 ms.
guarantees-latency writes="200":
    ISTHMUS_WRITES={{writes}} cargo test --workspace --locked --test system guarantees::latency:: -- --ignored --nocapture

# Run four store nodes through failures in network namespaces (root): `just nodes`, `just nodes split`. See e2e/nodes/README.md.
nodes *ARGS:
    bash e2e/nodes/run.sh {{ARGS}}

# Measure replication over an emulated long-distance link (root): `just wan backlog --binary PATH`. See e2e/wan/README.md.
wan *ARGS:
    bash e2e/wan/run.sh {{ARGS}}

# Measure many buckets, slow clients, competing teams, four nodes or aged stores (root): `just scale buckets --binary PATH`. See benches/scale/README.md.
[positional-arguments]
scale *ARGS:
    bash benches/scale/run.sh "$@"

# Test the web console in Chromium, and save a screenshot of every page in target/screenshots. The first run installs Playwright (npm).
console:
    .ci/install console
    SCREENSHOTS="$PWD/target/screenshots" bin/check --only console
