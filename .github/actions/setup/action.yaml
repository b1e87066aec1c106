name: Set up
description: Installs the project's languages and micromamba. The scripts install their other tools themselves.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with: {python-version-file: .python-version}
    - uses: actions/setup-go@v7
      with: {go-version: "1.27", cache: false}
    - uses: actions/setup-java@v6
      with: {distribution: temurin, java-version: "25"}
    - uses: actions/setup-node@v7
      with: {node-version: "26"}
    - shell: bash
      env: {MAVEN: 3.10.3}
      run: |
        rustup toolchain install
        "$CONDA/bin/conda" create --quiet --yes --prefix "$RUNNER_TEMP/conda" --override-channels --channel conda-forge micromamba gcc=16
        mkdir "$RUNNER_TEMP/bin"
        ln -s "$RUNNER_TEMP/conda/bin/micromamba" "$RUNNER_TEMP/bin"
        # The system's headers and libraries, because those of conda-forge are for an older Linux.
        printf '#!/bin/sh\nexec %s --sysroot=/ "$@"\n' "$RUNNER_TEMP/conda/bin/gcc" >"$RUNNER_TEMP/bin/gcc"
        chmod +x "$RUNNER_TEMP/bin/gcc"
        ln -s gcc "$RUNNER_TEMP/bin/cc"
        curl --fail --silent --show-error "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$MAVEN/apache-maven-$MAVEN-bin.tar.gz" |
          tar -xzC "$RUNNER_TEMP"
        printf '%s\n' "$RUNNER_TEMP/bin" "$RUNNER_TEMP/apache-maven-$MAVEN/bin" >>"$GITHUB_PATH"
        # The tests run as root, which does not own the clone.
        sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
