# The builds and the steps of tools/test, and their order. Sourced, not run. tests/steps.txt has the inputs of each step.
# shellcheck shell=bash disable=SC2154 # tools/test sets the variables.

# ---- Builds ----

# Only what is measured or shipped is worth a slow compilation. The debug builds have the assertions of WITH_CHECKS.
build_release() {
    local targets=(all)
    ! selected sim || targets+=(ouro-sim ouro-cluster-sim ouro-shared-sim)
    configure_dir "$root/build" -Dtests=disabled --werror && build_targets "$root/build" "${targets[@]}"
}

# The tests start thousands of programs. Each would have to process the relocations of PIE, and to register and scan 15 MB of
# data for UBSan's messages. So undefined behavior executes an illegal instruction instead, which is reported as a crash.
# Given to the linker, the same option omits libubsan, whose data every leak check would scan. No step runs the simulators
# of this build.
build_asan() {
    local dir=$root/build-asan traps=-fsanitize-undefined-trap-on-error targets
    configure_dir "$dir" "${debug_options[@]}" -Doptimization=1 -Db_sanitize=address,undefined \
        "-Dc_args=-g1 $traps" "-Dc_link_args=-no-pie $fast_linker $traps" && build_targets "$dir" build.ninja || return
    mapfile -t targets < <(programs_of "$dir" | grep -v -- '-sim$')
    build_targets "$dir" "${targets[@]}"
}

# Builds only the programs that the selected steps run.
build_debug() {
    local dir=$root/build-debug targets
    configure_debug && build_targets "$dir" build.ninja || return
    mapfile -t targets < <(
        ! selected unit || debug_units | cut -d' ' -f2
        ! selected quick || programs_of "$dir" | grep '^ouro-'
        ! selected tsan || programs_of "$dir" | grep '^ouro-' | grep -v -- '-sim$'
    )
    build_targets "$dir" "${targets[@]}"
}

build_tsan() { built debug && "$root/tests/tsan/build" "$root/build-debug" "$root/build-tsan"; }

programs_of() { ninja -C "$1" -t targets rule c_LINKER; }

# Prints the name and the target of each unit test program that runs on the debug build.
debug_units() { "$root/tests/unit/programs" "$root/build-debug" "$(full_or_quick all quick)"; }

# The images with Debian packages, and Ouro's package. If one of these fails, the step repeats it and reports the cause.
build_images() { "$root/tests/compose/run" --prepare || true; }
build_package() { "$root/tests/package/run" --prepare || true; }

build_arm64() { "$root/tests/arm64/run" --prepare; }

# The latest release, for the comparison and the tests with mixed versions. Those are skipped if the clone lacks its commit.
build_releases() { "$root/tests/get-releases" "$OURO_RELEASES" || [ $? = 3 ]; }

# built NAME: makes the build once per run, or waits for the job that is making it. Fails if the build failed.
built() {
    (
        flock 9
        [ -e "$logs/build-$1.result" ] || run "build-$1" "build_$1" 9>&-
    ) 9>"$logs/build-$1.lock"
    grep -q '^ok' "$logs/build-$1.result"
}

# ---- Steps ----

# A timeout may be a hang, so --all retries nothing.
retry() { [ "$all" = 0 ] && retry_alone "$OURO_FAILED_TESTS" "$root/tests/flaky.txt" "$logs/retried.txt" "$@"; }

# unit BUILD [meson test arguments]: some tests wait for timers, so there is one more process than cores.
unit() {
    local test=(meson test -C "$root/$1" --no-rebuild --print-errorlogs --timeout-multiplier 3)
    "${test[@]}" --num-processes $((cores + 1)) "${@:2}" && return
    "$py" - "$root/$1/meson-logs/testlog.json" >"$OURO_FAILED_TESTS" 2>"$OURO_FAILED_TESTS.final" <<'END'
import json, re, sys
for test in map(json.loads, open(sys.argv[1], encoding="utf-8")):
    if test["result"] not in ("OK", "SKIP"):
        print(test["name"].split(" / ")[-1])
        output = test.get("stdout", "") + test.get("stderr", "")
        if test["result"] != "TIMEOUT" or re.search(r"Sanitizer|CRASH|\[FAIL\]", output):
            print(test["name"], file=sys.stderr)
END
    retry "${test[@]}" --num-processes 1
}

# e2e BUILD BACKEND WORKERS [pytest arguments]: most tests wait for timers, so there are more workers than cores.
e2e() {
    local -x OURO_SERVER=$root/$1/ouro-server OURO_BENCH=$root/$1/ouro-bench OURO_IO_BACKEND=$2
    local pytest=("$py" -m pytest -q -p no:cacheprovider) status=0
    # This caches the compiled test files, which every worker would otherwise compile. The real run reports any error.
    OURO_FAILED_TESTS='' PYTHONDONTWRITEBYTECODE='' "${pytest[@]}" --collect-only "${@:4}" >/dev/null || true
    OURO_DURATIONS=$logs/$step.durations "${pytest[@]}" -n "${OURO_TEST_WORKERS:-$3}" --dist loadfile "${@:4}" || status=$?
    case $status in
    0 | 5) ;; # The status is 5 if the suite has no test in the files that are due.
    1) retry "${pytest[@]}" ;;
    *) return 1 ;;
    esac
}

# e2e_due BUILD BACKEND WORKERS: runs the step's suite on the files that are due, and records each file when it has passed.
e2e_due() {
    local files suite
    mapfile -t files < <(cut -d' ' -f3 "$logs/$step.due")
    suite=$(sed -n "s/^$step .* each=\([a-z-]*\).*/\1/p" "$root/tests/steps.txt")
    e2e "$@" "--suite=$suite" "--due=$logs/$step.due" "--record=$record/$step" "${files[@]}"
}

compare() { server_built && built releases && "$root/tests/compare/run" --build "$root/build" "$@"; }

# differential BUILD SIZE
differential() { DIFF_SIZE=$2 DIFF_JOBS=$cores "$root/tests/differential/run" "$root/$1/ouro-server"; }

# simulate PROGRAM ARGUMENT...: the limit is CPU time, because the simulators yield to other steps.
simulate() { (ulimit -t 600 && exec "$root/$(full_or_quick build build-debug)/$1" "${@:2}"); }

# simulate_seeds ARGUMENT...: also fails if these seeds waive a check more often than they used to, or if they no longer
# reach one of their rules. A quick run has too few seeds for that.
simulate_seeds() {
    local rules=()
    [ "$quick" = 1 ] || rules=(--rules "$root/tests/sim/rules.txt")
    simulate ouro-sim --ceilings "$root/tests/sim/ceilings.txt" "${rules[@]}" "$@"
}

# full_or_quick A B: prints A in a full run and B in a quick run.
full_or_quick() { if [ "$quick" = 0 ]; then echo "$1"; else echo "$2"; fi; }

# clang-tidy takes long, so it checks only what differs from the newest commit that has passed and that this clone has.
step_lint() {
    local commit
    while read -r _ commit _; do
        ! git cat-file -e "$commit^{commit}" 2>/dev/null || { "$root/tools/lint" --since "$commit"; return; }
    done < <(tac "$record/lint" 2>/dev/null)
    "$root/tools/lint"
}
# The simulators' sample and the quick suite, on the debug build with its extra assertions.
step_quick() {
    built debug || return
    local quick=1 name
    for name in "${sim_steps[@]}"; do
        "step_${name//-/_}" || return
    done
    step_patches && e2e build-debug io_uring $((cores + 5)) --suite=quick tests/e2e
}
step_unit() {
    local names=()
    built debug || return
    mapfile -t names < <(debug_units | cut -d' ' -f1)
    unit build-debug "${names[@]}"
}
step_sim_scenarios() {
    local options
    server_built && simulate ouro-sim "$root"/tests/sim/scenarios/*.txt || return
    while read -ra options; do
        simulate ouro-sim "${options[@]}" || return
    done < <(grep -o '^--[^#]*' "$root/tests/sim/seeds.txt")
}
step_sim_replication() { server_built && simulate_seeds --standalone --runs "$(full_or_quick 1000 25)"; }
step_sim_bus() {
    server_built && simulate ouro-cluster-sim --runs "$(full_or_quick 800 20)" &&
        simulate ouro-cluster-sim --no-map --runs "$(full_or_quick 200 5)" &&
        simulate ouro-shared-sim --runs "$(full_or_quick 3000 100)"
}
step_sim_clusters() {
    server_built && simulate_seeds --cluster --runs "$(full_or_quick 800 27)" &&
        simulate_seeds --cluster --mixed --runs "$(full_or_quick 200 6)" &&
        simulate_seeds --cluster --no-map --runs "$(full_or_quick 200 6)"
}
step_sim_sentinel() {
    server_built && simulate_seeds --sentinel --runs "$(full_or_quick 2300 130)"
}
step_sim_strong() {
    server_built && simulate_seeds --strong --runs "$(full_or_quick 600 25)" &&
        simulate_seeds --strong --cluster --mixed --runs "$(full_or_quick 40 2)" &&
        simulate_seeds --strong --migrations --runs "$(full_or_quick 30 2)"
}
step_sim_gateway() { server_built && simulate_seeds --gateway --runs "$(full_or_quick 300 20)"; }
step_sim_seats() {
    server_built && simulate_seeds --seats --cluster --runs "$(full_or_quick 300 12)" &&
        simulate_seeds --seats --cluster --mixed --runs "$(full_or_quick 100 4)" &&
        simulate_seeds --seats --strong --cluster --runs "$(full_or_quick 160 6)" &&
        simulate_seeds --seats --gateway --runs "$(full_or_quick 40 2)" &&
        simulate ouro-cluster-sim --seats --runs "$(full_or_quick 200 5)"
}
step_sim_stress() {
    server_built && simulate_seeds --stress --seats --cluster --runs "$(full_or_quick 364 52)" &&
        simulate_seeds --stress --cluster --runs "$(full_or_quick 156 6)" &&
        simulate_seeds --stress --seats --strong --cluster --runs "$(full_or_quick 72 4)" &&
        simulate_seeds --stress --seats --strong --cluster --resume --runs "$(full_or_quick 120 12)" &&
        simulate_seeds --stress --sentinel --runs "$(full_or_quick 200 10)"
}
step_patches() { "$root/tests/mutations/run" --check; }
step_sim_large() { server_built && simulate ouro-cluster-sim --quick --timeout 30000 --figures 300; }
step_e2e_uring() { server_built && built releases && e2e_due build io_uring $((cores + 5)); }
step_e2e_epoll() { server_built && built releases && e2e_due build epoll $((cores + 5)); }
step_rest_epoll() { step_e2e_epoll; }
# OURO_LANES makes every server lend its clients to I/O threads. Moving a client is harder with io_uring.
step_lanes_always() { OURO_LANES=always step_e2e_epoll; }
step_lanes_churn() { OURO_LANES=churn step_e2e_uring; }
step_sample_lanes() {
    server_built && OURO_LANES=churn e2e build io_uring $((cores + 2)) -m 'not slow' tests/e2e/test_{client_cmd,protocol,pubsub,tls}.py
}
# The sanitizer does not end the server, so that one run shows all races.
step_tsan() {
    local backend status=0
    local -x OURO_LANES=churn TSAN_OPTIONS="log_path=$logs/tsan-report exitcode=0 report_signal_unsafe=0 die_after_fork=0"
    built tsan || return
    rm -f "$logs"/tsan-report.*
    for backend in io_uring epoll; do
        e2e build-tsan $backend $((cores + 1)) -m 'not slow and not plain_build and not crashes' \
            tests/e2e/test_{io_threads,protocol,pubsub}.py || status=1
    done
    ! cat "$logs"/tsan-report.* 2>/dev/null && return $status
}
step_seccomp() { server_built && OURO_SERVER=$root/build/ouro-server "$py" -m pytest -q -p no:cacheprovider "$root/tests/seccomp"; }
step_drill() { server_built && built releases && "$root/tests/drill/short" "$root/build"; }
step_sample_compare() { "$py" -B "$root/tests/compare/test_rules.py" && compare --sample; }
step_compare() { compare --strict --downtime; }
step_compatibility() { server_built && built releases && "$root/tests/compatibility/run" --build "$root/build"; }
step_differential() { server_built && differential build rest; } # The sanitizer build runs the first third of the seeds.
# Criterion passes a test whose process reports a leak at exit, so the leak check would only cost time.
step_sanitizer_unit() { built asan && ASAN_OPTIONS=detect_leaks=0:${ASAN_OPTIONS:-} unit build-asan; }
step_sanitizer_e2e() { built asan && built releases && e2e_due build-asan io_uring $((cores + 2)); }
step_rest_sanitizer() { step_sanitizer_e2e; }
step_sanitizer_differential() { built asan && OURO_USE_MALLOC=1 differential build-asan small; }
step_fuzz() { built asan && "$root/tests/fuzz/run"; }
step_arm64() { server_built && built arm64 && OURO_SERVER=$root/build/ouro-server "$root/tests/arm64/run"; }
# These two steps build the same image, so its build stage is kept until both have ended.
step_compose() { built images && OURO_KEEP_STAGES=1 "$root/tests/compose/run"; }
step_bare_systems() { server_built && OURO_KEEP_STAGES=1 OURO_SERVER=$root/build/ouro-server "$root/tests/package/bare-systems"; }
step_chart() {
    local programs
    (cd "$root/tests/kubernetes/programs" && go list -m >/dev/null 2>&1) || { echo "skipped: Helm needs Go 1.27"; return; }
    programs=$("$root/tests/kubernetes/get-programs" helm) &&
        PATH=$programs:$PATH "$py" -m pytest -q -p no:cacheprovider "$root/tests/kubernetes/test_rendering.py"
}
step_kubernetes() { "$root/tests/kubernetes/cluster" "$py" -m pytest -v -p no:cacheprovider -n 5 --dist loadscope \
    "$root/tests/kubernetes/test_chart.py"; }
step_models() { "$root/tests/model/run"; }
step_mutants() { built releases && "$root/tests/mutations/run"; }
step_debian13() { "$root/tests/package/debian13"; }
step_unstable() { "$root/tests/package/unstable"; }
step_benchmarks() { server_built && "$root/tests/benchmarks"; }
step_package() { built images && built package && "$root/tests/package/run"; }

# ---- Schedule ----
#
# The end-to-end steps run one after another, because they depend on timers and would disturb each other. They leave much of
# the CPU idle. The background steps do not depend on timers, so they run at idle priority and use only that idle time. The
# images are prepared in that time too. The container steps and the comparison's sample then mostly wait for timeouts and reboots,
# so they run in parallel with the remaining steps. The last steps run alone, because they measure times or need the whole machine.

sim_steps=(sim-scenarios sim-replication sim-bus sim-clusters sim-sentinel sim-strong sim-gateway sim-seats sim-stress)

schedule() {
    [ "$ci" = 0 ] && ! selected sim e2e rest-epoll lanes sample-lanes seccomp drill sample-compare compare differential || server_built || return 0
    wait_for_jobs
    start_job at_idle_priority build_ahead
    ! selected compose package || start_job prepare_containers
    start_job at_idle_priority run_steps "${sim_steps[@]}" patches lint fuzz chart models
    run_steps e2e-uring e2e-epoll rest-epoll sample-lanes lanes-always lanes-churn seccomp drill quick sanitizer-e2e rest-sanitizer tsan
    start_job run_steps compose sample-compare
    start_job run_steps package bare-systems debian13 unstable
    # sim-large needs six times as much CPU time in the background, where it is interrupted often.
    run_steps unit sanitizer-unit differential sanitizer-differential sim-large arm64
    wait_for_jobs
    ! selected compose bare-systems || docker image prune -f --filter label=ouro.stage=build >/dev/null 2>&1 || true
    run_steps compatibility kubernetes mutants compare benchmarks
}

# A plain `wait` also waits for process substitutions. Bash can miss the end of one, and then waits for the progress loop forever.
wait_for_jobs() {
    local pid
    for pid in $(jobs -p); do wait "$pid" || true; done
}

# Makes the builds that later steps need, in the order of need. A failed build is reported as a step of its own.
build_ahead() {
    ! selected unit quick tsan || built debug || true
    ! selected sanitizer rest-sanitizer fuzz || built asan || true
    ! selected arm64 || built arm64 || true
}

# The images are made at normal priority, because a download that times out would cause the container tests to be skipped.
prepare_containers() {
    built images
    ! selected package || at_idle_priority built package
    ! selected debian13 bare-systems unstable || "$root/tests/compose/base-image" trixie >/dev/null 2>&1 || true
}

# ---- Packages and peers ----

# Installs the packages of all selected steps at once, because steps that run in parallel would compete for the apt lock.
install_packages() {
    local packages="$packages_build $packages_test"
    ! selected arm64 bare-systems || packages+=" $packages_arm64"
    ! selected drill sample-compare compare || packages+=" $packages_drill"
    ! selected lint || packages+=" $packages_lint"
    ! selected e2e sanitizer-e2e rest lanes compatibility mutants || packages+=" $packages_page $packages_applications $packages_lint $packages_drill"
    ! selected models || packages+=" spin"
    ! selected chart || packages+=" $packages_chart"
    ! selected benchmarks || packages+=" nutcracker"
    if selected compose package debian13 bare-systems unstable kubernetes && has_docker; then
        packages+=" $packages_compose $packages_package $packages_tarball"
    fi
    # shellcheck disable=SC2046,SC2086
    ensure_packages $(printf '%s\n' $packages | sort -u)
}

# Exports the paths of Redis 7.0, 8.0 and 8.6, and of Valkey 8.1 and 9.1. It downloads them on first use.
find_peers() {
    local name path
    has_apt || return 0
    while read -r name path; do
        name=${name^^}
        export "${name/CLI/_CLI}=$path"
    done < <("$root/tests/differential/get-oracles" "${OURO_ORACLES:-/tmp/ouro-oracles}" newer 2>/dev/null)
}

# Tests skip themselves if a peer is missing. Building the Go clients also fills Go's cache, so that the compiler does not compete
# with tests that depend on timers.
check_peers() {
    local name status=0
    for name in REDIS70 REDIS80 REDIS86 VALKEY81 VALKEY91 VALKEY91_CLI; do
        [ -x "${!name:-}" ] || { echo "error: $name is missing; run tests/differential/get-oracles DIR newer to see why"; status=1; }
    done
    git cat-file -e "$(awk '!/^#/ {last = $1} END {print last}' tests/releases.txt)" || { echo "error: this clone lacks the latest release"; status=1; }
    (cd "$root/tests/e2e/goclient" && timeout 600 go build ./...) || { echo "error: the Go clients do not build; they need Go 1.27"; status=1; }
    return $status
}
