# Runs every step of bin/release-check each week, as a job of its own. A step whose inputs have not changed is skipped.
name: Scheduled checks

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          names=$(bin/release-check --list && bin/release-check --list --scheduled)
          echo "steps=$(jq -Rnc '[inputs]' <<<"$names")" >>"$GITHUB_OUTPUT"

  check:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    env:
      STEP: ${{ matrix.step }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Some steps build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/isthmus-ci/cargo
            ~/.cache/isthmus-ci/cargo.times
            ~/.cache/isthmus-ci/checkout
          key: build-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: build-${{ env.RUSTUP_TOOLCHAIN }}-
      - uses: actions/cache@v4
        with:
          path: |
            target/release-check/results
            target/release-check/*/isthmus
          key: release-check/${{ env.RUSTUP_TOOLCHAIN }}/${{ matrix.step }}/${{ github.run_id }}
          restore-keys: release-check/${{ env.RUSTUP_TOOLCHAIN }}/${{ matrix.step }}/
      # Some steps create namespaces and mount file systems, which needs root.
      - run: sudo -E env "PATH=$PATH" bin/release-check "$STEP"
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.step }}
          path: target/release-check/*.log
