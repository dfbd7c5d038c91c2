# Runs the steps of .ci/run for every change, spread over several jobs. Every night, for a version tag and on request, it leaves
# nothing out. For a tag, it also publishes a release, as docs/design/releasing.md describes.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  # A run on main checks only its own push, so a later one must not replace it in the queue.
  group: ${{ github.workflow }}-${{ github.event_name == 'pull_request' && github.ref || github.run_id }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/isthmus-ci/cargo
            ~/.cache/isthmus-ci/cargo.times
            ~/.cache/isthmus-ci/checkout
          key: build-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: build-${{ env.RUSTUP_TOOLCHAIN }}-
      # These steps need Cargo's whole directory. The other tests need only the executables.
      - run: sudo -E env "PATH=$PATH" .ci/run build quick api
      - name: Let the cache action read what root has written
        run: sudo chown -R "$USER" ~/.cache/isthmus-ci
      - name: Pack the executables
        run: |
          jq -r '.executable // empty' target/ci/*.json | sort -u |
            tar --zstd --absolute-names -cf executables.tar.zst target/ci/*.json --files-from -
      - uses: actions/upload-artifact@v4
        with:
          name: executables
          path: executables.tar.zst
          compression-level: 0
          retention-days: 3

  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/isthmus-ci/cargo
            ~/.cache/isthmus-ci/cargo.times
            ~/.cache/isthmus-ci/checkout
          key: lint-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: lint-${{ env.RUSTUP_TOOLCHAIN }}-
      - run: .ci/run format dependencies scripts clippy

  test:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        steps:
          - instructions fixtures preflight
          - recovery outages external applications
          - slow --shard=1/3
          - slow --shard=2/3
          - slow --shard=3/3
    env:
      STEPS: ${{ matrix.steps }}
      ALL: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag') && '--all' || '' }}
      ISTHMUS_CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
      ISTHMUS_CI_MINUTES: 8
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The base of the change must be in the clone.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v5
        with:
          name: executables
          path: ${{ runner.temp }}
      # The tests contain absolute paths, which are the same on every runner.
      - run: tar --zstd --absolute-names -xf "$RUNNER_TEMP/executables.tar.zst"
      # Some tests mount a file system, which needs root. With its own CARGO_TARGET_DIR, the script cleans nothing.
      - name: Run the tests
        run: |
          read -ra arguments <<<"$STEPS $ALL"
          export CARGO_TARGET_DIR=$HOME/.cache/isthmus-ci/cargo
          mkdir -p "$CARGO_TARGET_DIR/tmp"
          sudo -E env "PATH=$PATH" .ci/run "${arguments[@]}"

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo check --locked -p isthmus

  release:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    needs: [lint, test]
    strategy:
      matrix:
        # The build needs 12 GiB of memory, which the standard runners have only in a public repository.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/free-disk
      - uses: mamba-org/setup-micromamba@v2
      - run: bin/release "" target/release-files
        env:
          ISTHMUS_IMAGE_REPOSITORY: ghcr.io/${{ github.repository }}
      - run: bin/check-archive target/release-files/*.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.runner }}
          path: target/release-files
          if-no-files-found: error
          overwrite: true

  # The jobs that may write compile nothing, so no build script runs with their permissions.
  publish:
    if: github.ref_type == 'tag'
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    concurrency: publish-${{ github.ref }}
    permissions:
      contents: read
      packages: write
      # Sigstore issues the signing certificate for the workflow's identity.
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/install publishing
      - uses: actions/download-artifact@v5
        with:
          pattern: release-*
          path: target/built
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: target/publishing/bin/crane auth login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      - run: bin/release-publish "$GITHUB_REF_NAME" target/signed target/built/*
      - run: bin/release-verify target/signed
        env:
          COSIGN_CERTIFICATE_IDENTITY: ${{ github.server_url }}/${{ github.workflow_ref }}
          COSIGN_CERTIFICATE_OIDC_ISSUER: https://token.actions.githubusercontent.com
      - uses: actions/upload-artifact@v4
        with:
          name: signed
          path: target/signed
          if-no-files-found: error
          overwrite: true

  announce:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    concurrency: announce-${{ github.ref }}
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: signed
          path: target/signed
      - run: bin/release-announce "$GITHUB_REF_NAME" target/signed
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
