name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # Debian with Rust for all three targets, and with the SDK of macOS in $SDKROOT.
    container: ghcr.io/rust-cross/cargo-zigbuild:0.24.1
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let the packages take their date from the commit
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Compare the tag with the version of the programs
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: cargo xtask package --arch amd64
      - run: cargo xtask package --arch arm64
      - run: cargo xtask package --macos
      - uses: actions/upload-artifact@v4
        with:
          name: flotilla-${{ github.ref_name }}
          path: target/package
          if-no-files-found: error
