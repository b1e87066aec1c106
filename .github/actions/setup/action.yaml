name: Set up
description: Installs Rust and micromamba. The scripts install their other tools themselves.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        rustup toolchain install
        "$CONDA/bin/conda" create --quiet --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
        sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/micromamba
        # The tests run as root, which does not own the clone.
        sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
