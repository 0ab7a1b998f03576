# shellcheck shell=bash
# Installs packages and builds covey, for every program under tests/ that a developer starts. Source it in the root of
# the tree, with `set -euo pipefail`; Python programs use prepare.py. A step that fails exits with status 1.
# COVEY_SKIP_DEPS=1 installs no packages, and COVEY_SKIP_BUILD=1 uses the existing build of this tree.

fail() {
  echo "$0: $*" >&2
  exit 1
}

# quiet STEP COMMAND…: prints the command's output only if it fails.
quiet() {
  local step=$1 log
  shift
  log=$(mktemp)
  if ! "$@" >"$log" 2>&1 </dev/null; then
    tail -n 60 "$log"
    rm -f "$log"
    fail "$step failed"
  fi
  rm -f "$log"
}

need_root() {
  [ "$(id -u)" -eq 0 ] || fail "must be run as root"
}

# install_packages PURPOSE: see deploy/deps, which needs root only if a package is missing.
install_packages() {
  [ -n "${COVEY_SKIP_DEPS:-}" ] || deploy/deps "$1" </dev/null || fail "deploy/deps $1 failed"
}

# The web UI's linters and browser driver, the OIDC provider, buf, and the generator of the manual's site.
install_ui_tools() {
  local directory
  [ -z "${COVEY_SKIP_DEPS:-}" ] || return 0
  for directory in gateway/ui tests/lib/oidc tests/lib/buf docs/site; do
    if [ ! $directory/node_modules/.package-lock.json -nt $directory/package-lock.json ]; then
      quiet "npm ci" npm --prefix $directory ci --ignore-scripts --prefer-offline --no-audit --no-fund
    fi
  done
}

# For the sources in the current directory. In depend mode, a cache miss does not preprocess the file twice.
use_ccache() {
  if command -v ccache >/dev/null; then
    export CMAKE_C_COMPILER_LAUNCHER=ccache CCACHE_BASEDIR=$PWD CCACHE_NOHASHDIR=1 CCACHE_DEPEND=1
    export CCACHE_SLOPPINESS=pch_defines,time_macros # for precompiled headers; no file uses the time of its build
  fi
}

warning_options=(-DCOVEY_WERROR=ON)

# Other options would compile everything again. A tree that has been built with them keeps them.
use_options_of_quickstart() {
  warning_options=(-DCOVEY_QUICK=ON)
  ! grep -qs '^COVEY_QUICK:BOOL=OFF' "build/$1/CMakeCache.txt" || warning_options=()
}

# configure PRESET DIRECTORY
configure() {
  local options=("${warning_options[@]}" -DCMAKE_INSTALL_PREFIX=/usr)
  [ "$1" != fuzz ] || options=() # it uses clang, whose warnings CI does not check, and is never installed
  use_ccache
  quiet configure cmake --preset "$1" -B "$2" "${options[@]}"
}

# build_targets PRESET DIRECTORY TARGET…
build_targets() {
  local preset=$1 tree=$2 began=$SECONDS
  shift 2
  [ -z "${COVEY_SKIP_BUILD:-}" ] || return 0
  echo "building ($preset)"
  configure "$preset" "$tree"
  quiet build cmake --build "$tree" --target "$@"
  echo "built ($preset) in $((SECONDS - began)) s"
}

# build_stage PRESET [TARGET…]: builds the programs and these targets, and installs the programs in build/PRESET/stage.
build_stage() {
  local tree=$PWD/build/$1 version
  [ -z "${COVEY_SKIP_BUILD:-}" ] || return 0
  build_targets "$1" "$tree" all "${@:2}"
  # deploy/quickstart uses this tree too, and its demo may be running from there.
  version=$(git rev-parse HEAD 2>/dev/null || echo unknown)
  [ "$(cat "$tree/stage/.complete" 2>/dev/null)" = "$version" ] || rm -rf "$tree/stage"
  quiet install cmake --install "$tree" --prefix "$tree/stage"
  echo "$version" >"$tree/stage/.complete"
}

# build_on_debian13 [TARGET…]: like build_stage, for tests/lib/on-debian13. The build is not optimized, and has no web UI.
build_on_debian13() {
  local inside=tests/lib/on-debian13 tree=$PWD/build/debian13 began=$SECONDS
  [ -z "${COVEY_SKIP_BUILD:-}" ] || return 0
  echo "building (debian13)"
  use_ccache
  quiet "installing Debian 13" $inside --install
  quiet configure $inside cmake -B "$tree" -G Ninja -DCMAKE_BUILD_TYPE=None -DCMAKE_INSTALL_PREFIX=/usr -DCOVEY_UI=OFF
  quiet build $inside cmake --build "$tree" --target all "$@"
  rm -rf "$tree/stage"
  quiet install $inside cmake --install "$tree" --prefix "$tree/stage"
  echo "built (debian13) in $((SECONDS - began)) s"
}

# build_commit COMMIT DIRECTORY [CMAKE_OPTION…]: installs that commit in DIRECTORY/usr, unless DIRECTORY exists.
# DIRECTORY is an absolute path, and appears only when it is complete.
build_commit() (
  local commit=$1 destination=$2 work=$2.work
  shift 2
  mkdir -p "$(dirname "$destination")"
  exec 9>"$destination.lock"
  flock -w 3600 9 || fail "another build of ${commit:0:7} has held $destination.lock for an hour"
  [ ! -d "$destination" ] || return 0
  echo "building (commit ${commit:0:7})"
  rm -rf "$work"
  mkdir "$work"
  git archive "$commit" | tar -x -C "$work"
  cd "$work" || exit 1
  use_ccache
  # Releases up to 0.4 rely on the defaults of Debian's GCC 12 (see deploy/compiler.cmake), and know no later warnings.
  export CC="${CC:-cc} -w -fzero-init-padding-bits=all" LDFLAGS="${LDFLAGS:-} -Wl,--as-needed"
  quiet configure cmake -B build/release -G Ninja -DCMAKE_BUILD_TYPE=RelWithDebInfo -DCMAKE_INSTALL_PREFIX=/usr "$@"
  quiet build cmake --build build/release
  quiet install env DESTDIR="$work/installed" cmake --install build/release
  mv "$work/installed" "$destination"
  rm -rf "$work"
)
