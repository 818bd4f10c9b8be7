name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian, and root for their machines: namespaces, control groups and loop devices.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --init
      volumes:
        - /dev:/dev
        # The disks of the machines are overlays, which cannot lie on the container's own overlay.
        - /mnt/labs:/var/lib/flotilla-lab
        - /mnt/cache:/var/cache/flotilla-lab
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of upgrades build the previous release.
          fetch-depth: 0
          persist-credentials: false
      - name: Complete the image
        run: |
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
