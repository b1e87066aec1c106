# shellcheck shell=bash
# Installs the programs that checks need; sourced by bash scripts. Each function fails if it cannot install its package
# non-interactively. Everything but system packages is cached in $tools, outside the clone.

tools=${XDG_CACHE_HOME:-$HOME/.cache}/quorate
mkdir -p "$tools"

# Runs apt-get as root. If that fails, updates the lists of packages and runs it again.
apt_get() {
    command -v apt-get >/dev/null || return 1
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -y -q -o DPkg::Lock::Timeout=120)
    [ "$(id -u)" -eq 0 ] || apt=(sudo -n "${apt[@]}")
    "${apt[@]}" "$@" >/dev/null 2>&1 || { "${apt[@]}" update >/dev/null && "${apt[@]}" "$@" >/dev/null; }
}

# Installs the Debian package $2, unless the program $1 exists.
need_debian() {
    command -v "$1" >/dev/null && return
    echo "installing $2" >&2
    apt_get install --no-install-recommends "$2"
}

# Adds the program $1 to PATH by unpacking the Debian package $2, whose installation would start a service.
need_unpacked() {
    command -v "$1" >/dev/null && return
    local folder=$tools/$2
    if [ ! -x "$folder/usr/bin/$1" ] && [ ! -x "$folder/usr/sbin/$1" ]; then
        echo "unpacking $2" >&2
        mkdir -p "$folder"
        (cd "$folder" && apt_get download "$2" && dpkg-deb --extract ./*.deb . && rm -f ./*.deb) || return 1
    fi
    PATH=$PATH:$folder/usr/bin:$folder/usr/sbin
    command -v "$1" >/dev/null
}

# Adds the program $1 of the conda-forge package $2, given as NAME=VERSION, to the front of PATH.
need_conda() {
    local folder=$tools/${2/=/-}
    if [ ! -x "$folder/bin/$1" ]; then
        command -v micromamba >/dev/null || return 1
        echo "installing $2" >&2
        rm -rf "$folder"
        micromamba create --quiet --yes --prefix "$folder" --channel conda-forge "$2" >&2 || return 1
    fi
    # Links only this program, so that programs of its dependencies, such as openssl, do not shadow those of the system.
    mkdir -p "$tools/bin"
    ln -sf "$folder/bin/$1" "$tools/bin/$1"
    PATH=$tools/bin:$PATH
}

# Adds the program $1 of the Python package $2, given as NAME==VERSION, to the front of PATH.
need_python() {
    local folder=$tools/${2/==/-}
    if [ ! -x "$folder/bin/$1" ]; then
        echo "installing $2" >&2
        python3 -m venv "$folder" && "$folder/bin/pip" install --quiet --disable-pip-version-check "$2" || return 1
    fi
    mkdir -p "$tools/bin"
    ln -sf "$folder/bin/$1" "$tools/bin/$1"
    PATH=$tools/bin:$PATH
}

# Adds cargo-nextest to PATH, unless it is there. Without micromamba, it is compiled, which takes several minutes.
need_nextest() {
    local version=0.9.132
    command -v cargo-nextest >/dev/null || need_conda cargo-nextest "cargo-nextest=$version" && return
    cargo install --quiet --locked --root "$tools/cargo-nextest-$version" "cargo-nextest@$version" &&
        need_conda cargo-nextest "cargo-nextest=$version"
}
