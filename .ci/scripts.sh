#!/usr/bin/env bash
# Lints the shell, Python, Go, Java, JavaScript and TypeScript files that were added to git since `baseline`,
# including tests, and type-checks the new Python and TypeScript files outside tests. Older files are exempt, even if
# they have been moved. console/check.sh covers the sources and tests of the console.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=tests/tools.sh
. tests/tools.sh

baseline=17a4ed03
if ! git cat-file -e "$baseline^{commit}" 2>/dev/null; then
    tests/report.sh skipped "lint of scripts: this clone lacks the history"
    exit
fi

# Prints the language of the file $1, judging by its suffix or else by its first line.
language() {
    case $1 in
        *.sh | *.bash) echo shell ;;
        *.py | *.pyi) echo python ;;
        *.go) echo go ;;
        *.java) echo java ;;
        console/src/* | console/test/* | console/dist/*) ;;
        *.js | *.jsx | *.mjs | *.cjs) echo javascript ;;
        *.ts | *.tsx | *.mts | *.cts) echo typescript ;;
        *) sed -nE '/^#!.*[/ ](ba|da)?sh( |$)|^# shellcheck shell=/s/.*/shell/p; /^#!.*python/s/.*/python/p; q' "$1" ;;
    esac
}

# Diffs the whole tree, because with a pathspec git would report some moved files as added.
added=$(git -c core.quotePath=false diff --name-only --find-renames -l0 --diff-filter=A "$baseline")
declare -A languages
while IFS= read -r file; do
    [ ! -f "$file" ] || languages[$file]=$(language "$file")
done <<<"$added"

# Sets $files to the new files in the language $1, and $product_files to those outside tests. Fails if there are none.
select_new() {
    local file
    files=() product_files=()
    for file in "${!languages[@]}"; do
        [ "${languages[$file]}" = "$1" ] || continue
        files+=("$file")
        [[ /$file == */tests/* ]] || product_files+=("$file")
    done
    [ ${#files[@]} -gt 0 ]
}

# Runs the installer $1 for the program $2; reports a skip and fails if the program cannot be installed.
need() { "$@" || { tests/report.sh skipped "lint of scripts: $2 cannot be installed"; false; }; }

# Adds the program $1 to PATH, in the version that the console pins.
need_console_tool() {
    [[ $(command -v "$1") != "$PWD"/console/* ]] || return 0
    need_debian npm npm && (cd console && npm ci --silent --ignore-scripts) || return 1
    PATH=$PWD/console/node_modules/.bin:$PATH
    command -v "$1" >/dev/null
}

if select_new shell && need need_debian shellcheck shellcheck; then
    shellcheck --external-sources "${files[@]}"
fi

if select_new python && need need_python ruff ruff==0.17.9; then
    ruff check --no-cache "${files[@]}"
fi
if [ ${#product_files[@]} -gt 0 ] && need need_python mypy mypy==2.5.0; then
    # One run per file, because scripts in different directories may have the same module name. Errors in imported
    # files are not reported, since those may be exempt.
    for file in "${product_files[@]}"; do
        mypy --cache-dir=target/mypy --disallow-untyped-defs --ignore-missing-imports --follow-imports=silent "$file"
    done
fi

if select_new go && need need_debian go golang-go; then
    unformatted=$(gofmt -l "${files[@]}")
    [ -z "$unformatted" ] || { echo "gofmt would change: $unformatted" >&2; exit 1; }
    # `go vet` needs whole packages. Outside a module, a package has to be given as a list of files.
    dirname "${files[@]}" | sort -u | while read -r directory; do
        (
            cd "$directory"
            if [ -f "$(go env GOMOD)" ]; then go vet .; else go vet ./*.go; fi
        )
    done
fi

if select_new java && need need_debian javac default-jdk-headless && need need_debian mvn maven; then
    classpath=
    for project in oracle zookeeper/curator; do
        mvn -q -B -f "tests/interop/$project/pom.xml" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath \
            -Dmdep.outputFile="$PWD/target/java/classpath"
        classpath+=$(cat target/java/classpath):
    done
    # The excluded warnings are about ZooKeeper's own files.
    javac --release 25 -Xlint:all,-classfile,-path -Werror -cp "${classpath%:}" -d target/java "${files[@]}"
fi

# Applies Biome's recommended rules to copies of $files in the directory $1, because Biome rejects a tree with a nested
# configuration: the console's.
lint_copies() {
    rm -rf "$1"
    mkdir -p "$1"
    cp --parents "${files[@]}" "$1"
    (cd "$1" && echo '{}' >biome.json && biome lint --error-on-warnings "${files[@]}")
}

if select_new javascript && need need_console_tool biome; then
    lint_copies target/javascript
fi

if select_new typescript && need need_console_tool biome; then
    lint_copies target/typescript
    if [ ${#product_files[@]} -gt 0 ]; then
        cat >target/typescript/tsconfig.json <<END
{
  "extends": "../../console/tsconfig.json",
  "compilerOptions": { "typeRoots": ["../../console/node_modules/@types"] },
  "include": [],
  "files": [$(printf '"../../%s",' "${product_files[@]}")]
}
END
        tsc --project target/typescript
    fi
fi
