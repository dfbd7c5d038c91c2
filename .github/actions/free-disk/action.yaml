name: Free disk space
description: Removes unused toolchains from a runner that GitHub hosts, which promises only 14 GB of free space.

runs:
  using: composite
  steps:
    # A self-hosted runner outlives the job, so its files are left alone.
    - if: runner.environment == 'github-hosted'
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache/CodeQL
        df -h .
