name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Ubuntu 22.04, because the programs need the glibc that they are built with, or a newer one.
    container: buildpack-deps:jammy
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Prepare the container
        run: |
          apt-get update && apt-get install -y --no-install-recommends python3
          curl --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --default-toolchain=none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
          # The job runs as root, which does not own the clone.
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install && rustup component add llvm-tools && deploy/package.sh --pgo dist
      - name: Name the image after its architecture
        run: for image in dist/*-image.tar; do mv "$image" "${image%-image.tar}-$(dpkg --print-architecture)-image.tar"; done
      - name: List the dependencies
        run: deploy/sbom.py >"dist/quorate-${GITHUB_REF_NAME#v}-linux-$(dpkg --print-architecture).cdx.json"
      - uses: actions/upload-artifact@v7
        with: {name: "${{ matrix.runner }}", path: dist/quorate*}
  draft:
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
      # For signing and storing the attestation. The jobs that run the dependencies' build scripts get neither.
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
        with: {merge-multiple: true}
      - run: sha256sum quorate* >SHA256SUMS
      - uses: actions/attest-build-provenance@v4
        with: {subject-path: "quorate*"}
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." quorate* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
