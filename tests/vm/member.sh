# shellcheck shell=bash
# Functions that the scripts for tests/vm/run source, to start and check a member. COVEY_PREFIX is the installed tree.
source=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
scratch=${TMPDIR:-/tmp}
export PATH=$COVEY_PREFIX/bin:$PATH LD_LIBRARY_PATH=$COVEY_PREFIX/lib COVEY_DIR=$scratch/covey
passed=0 failed=0 wait_seconds=600
trap 'code=$?; [ $code = 0 ] || { say "exit code $code"; tail -n 30 "$scratch/covey.log"; }' EXIT

say() { echo "[$(cut -d ' ' -f 1 /proc/uptime)] $*"; }

start_member() {
  coveyd --dir "$COVEY_DIR" --group root --logfile "$scratch/covey.log" &
  member=$!
  covey admin waitready --timeout 300
}

stop_member() {
  covey admin shutdown
  wait "$member"
}

# [DRIVER [KEY=VALUE…]]: a pool for the profile `default`, and the image `busybox`.
add_basics() {
  covey storage create default "${1:-dir}" "${@:2}"
  covey profile device add default root disk path=/ pool=default
  "$source/deploy/make-busybox-image" "$scratch/busybox.tar.gz" >/dev/null
  covey image import "$scratch/busybox.tar.gz" --alias busybox
}

# CONTAINER: prints the host's PID of its init.
pid_of() { covey query "/1.0/instances/$1/state" | grep -o '"pid": *[0-9]*' | grep -o '[0-9]*$'; }

# ACTUAL EXPECTED
equals() { [ "$1" = "$2" ] || { echo "got \"$1\", expected \"$2\""; return 1; }; }

# TEXT COMMAND…: the command fails, and says TEXT.
is_refused_with() {
  local output
  if output=$("${@:2}" 2>&1); then return 1; fi
  echo "$output"
  [[ $output == *"$1"* ]]
}

# COMMAND…: repeats it until it succeeds, for at most $wait_seconds. Prints only the output of the last attempt.
eventually() {
  local deadline=$((SECONDS + wait_seconds)) output
  until output=$("$@" 2>&1); do
    [ $SECONDS -lt $deadline ] || { printf '%s\n' "not within $wait_seconds s: $*" "$output"; return 1; }
    sleep 1
  done
  echo "$output"
}

# CONTAINER FILE VALUE: the container's cgroup has this value.
has_limit() { equals "$2=$(cat "/sys/fs/cgroup/lxc.payload.$1/$2")" "$2=$3"; }

# CONTAINER: AppArmor confines it with its own profile.
is_confined() {
  local label
  label=$(cat "/proc/$(pid_of "$1")/attr/current")
  echo "$label"
  [[ $label == *"$1"*"(enforce)" ]]
}

# Prints what helps to explain a failed check. A script can redefine it.
diagnose() { :; }

# WHAT COMMAND…: runs one check and counts its result. The command stops at its first error, as the script would.
check() {
  local what=$1 code
  shift
  set +e
  (set -e; "$@") >"$scratch/check" 2>&1
  code=$?
  set -e
  if [ $code = 0 ]; then
    passed=$((passed + 1))
    say "ok    $what"
  else
    failed=$((failed + 1))
    say "FAIL  $what: exit code $code"
    { cat "$scratch/check"; diagnose 2>&1 || true; } | sed 's/^/        /'
  fi
}

finish() {
  stop_member
  echo "$passed passed, $failed failed"
  [ $failed = 0 ]
}
