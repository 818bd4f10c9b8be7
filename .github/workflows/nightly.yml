name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        # The parts of "cargo xtask test --all" and "--nightly". A test in xtask compares this list with them.
        part:
          - lints
          - crates
          - stories
          - new-inputs
          - variants
          - virtual-machines
          - systemd-versions
          - simulation
          - chaos
          - volume-chaos
          - everyday
          - packages
          - macos
          - arm64
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # As in ci.yml.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --init
      volumes:
        - /dev:/dev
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
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: cargo xtask test --all ${{ matrix.part }}
        # The end of the job's own time would skip the upload.
        timeout-minutes: 330
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          path: |
            target/test-all
            target/chaos-*
            target/stories
