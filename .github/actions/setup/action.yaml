name: Set up
description: Installs Rust, micromamba and the programs that tests and linters need.

runs:
  using: composite
  steps:
    - uses: ./.github/actions/free-disk
    - name: Install Rust
      shell: bash
      run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
    - uses: mamba-org/setup-micromamba@v2
    - uses: actions/cache@v4
      with:
        path: ~/.cache/isthmus-ci/tools
        key: tools-${{ hashFiles('.ci/install', 'tests/**/package.json', 'e2e/clusters/requirements.txt') }}
        restore-keys: tools-
    # Debian's packages need root, and the cache action must be able to read what root has written.
    - name: Install the other programs
      shell: bash
      run: |
        sudo -E env "PATH=$PATH" .ci/install
        sudo chown -R "$USER" ~/.cache/isthmus-ci target
