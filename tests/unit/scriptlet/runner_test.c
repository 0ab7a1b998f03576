/* The daemon's side of a scriptlet's process, with real ones and with some that misbehave. */
#include "server/helpers/scriptlet/runner.h"
#include "server/helpers/scriptlet/values.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>
#include <stdcountof.h>

#define HEAD "def instance_placement(request, candidate_members):\n"

struct host {
    char target[64], lines[4096];
    size_t line_count;
    int64_t gone_ms; /* 0 = never */
    unsigned time_ms;
};

/* 10,000 instances with mostly equal settings, as in a real cluster. */
static void write_fleet(struct buf *value)
{
    enum { INSTANCES = 10000, SETTINGS = 24, TEXT = 100 };
    char key[64], text[TEXT + 1];
    value_list_begin(value);
    for (size_t i = 0; i < INSTANCES; i++) {
        value_object_begin(value, "Instance");
        value_key(value, "expanded_config");
        value_dict_begin(value);
        for (size_t j = 0; j < SETTINGS; j++) {
            snprintf(key, sizeof(key), "volatile.something.%zu", j);
            snprintf(text, sizeof(text), "%0*zu", (int)TEXT, j == 0 ? i : j);
            value_key(value, key);
            value_text(value, text);
        }
        value_end(value);
        value_end(value);
    }
    value_end(value);
}

static int answer(void *payload, enum scriptlet_function function, const struct scriptlet_argument *arguments,
                  struct buf *value, struct error *err)
{
    struct host *host = payload;
    switch (function) {
    case SET_TARGET:
        if (strcmp(arguments[0].text, "n1") != 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid member name: %s", arguments[0].text);
        }
        snprintf(host->target, sizeof(host->target), "%s", arguments[0].text);
        value_none(value);
        return STATUS_OK;
    case GET_INSTANCES_COUNT:
        value_int(value, (arguments[0].given == GIVEN_TEXT) + 10 * (arguments[1].given == GIVEN_TEXT) +
                             100 * (arguments[2].given == GIVEN_TRUE));
        return STATUS_OK;
    case GET_CLUSTER_MEMBER_STATE:
        value_object_begin(value, "ClusterMemberState");
        value_key(value, "load");
        value_list_begin(value);
        value_float(value, 0.5);
        value_unsigned(value, UINT64_MAX);
        value_end(value);
        value_key(value, "pools");
        value_dict_begin(value);
        value_key(value, "local");
        value_bool(value, true);
        value_end(value);
        value_end(value);
        return STATUS_OK;
    case GET_INSTANCES:
        write_fleet(value);
        return STATUS_OK;
    default:
        return error_set(err, STATUS_INTERNAL, "not asked here");
    }
}

static void line(void *payload, enum scriptlet_level level, const char *text)
{
    struct host *host = payload;
    size_t len = strlen(host->lines);
    host->line_count++;
    snprintf(host->lines + len, sizeof(host->lines) - len, "%d %.64s\n", (int)level, text);
}

static bool gone(void *payload)
{
    const struct host *host = payload;
    return host->gone_ms != 0 && time_mono_ms() >= host->gone_ms;
}

static int run(const char *source, struct host *host, struct error *err)
{
    struct buf arguments = {0};
    *err = (struct error)ERROR_INIT;
    value_object_begin(&arguments, "InstancePlacement");
    value_key(&arguments, "name");
    value_text(&arguments, "c1");
    value_end(&arguments);
    value_list_begin(&arguments);
    value_end(&arguments);
    const struct scriptlet_run wanted = {.source = source,
                                         .time_ms = host->time_ms,
                                         .arguments = &arguments,
                                         .payload = host,
                                         .answer = answer,
                                         .line = line,
                                         .gone = gone};
    char *where = NULL;
    int status = scriptlet_run(&wanted, &where, err);
    free(where);
    buf_free(&arguments);
    return status;
}

static void expect_failure(const char *source, const char *text)
{
    struct host host = {0};
    struct error err;
    assert_int_equal(run(source, &host, &err), STATUS_INVALID_ARGUMENT);
    assert_string_equal(err.text, text);
}

static void expect_refusal(const char *source, const char *text)
{
    struct error err = ERROR_INIT;
    assert_int_equal(scriptlet_check(source, &err), STATUS_FAILED_PRECONDITION);
    assert_string_equal(err.text, text);
}

static void places(void **state)
{
    struct host host = {0};
    struct error err;
    const char *source = HEAD "    log_info('name ', request.name, ' ', [1, 'a'], None)\n"
                              "    log_warn(get_instances_count(), ' ', get_instances_count('p', pending=True))\n"
                              "    log_error(get_cluster_member_state('x'))\n"
                              "    print(type(request), len(candidate_members))\n"
                              "    set_target(member_name='n1')\n";
    assert_int_equal(run(source, &host, &err), STATUS_OK);
    assert_string_equal(host.target, "n1");
    assert_string_equal(host.lines, "1 name c1 [1, \"a\"]None\n"
                                    "2 0 101\n"
                                    "3 {\"load\": [0.5, 18446744073709551615], \"pools\": {\"local\": True}}\n"
                                    "0 InstancePlacement 0\n");
}

static void failures(void **state)
{
    expect_failure(HEAD "    fail('Invalid name')\n", "Failed to run: fail: Invalid name");
    expect_failure(HEAD "    candidate_members[4]\n", "Failed to run: index 4 out of range: empty list");
    expect_failure(HEAD "    return 'text'\n", "Failed with unexpected return value: \"text\"");
    expect_failure(HEAD "    set_target('nope')\n", "Failed to run: Invalid member name: nope");
    expect_failure(HEAD "    set_target()\n", "Failed to run: set_target: missing argument for member_name");
    expect_failure(HEAD "    set_target(1)\n",
                   "Failed to run: set_target: for parameter member_name: got int, want string");
    expect_failure(HEAD "    x = [0] * 100000000\n", "Failed to run: out of memory");
    expect_failure(HEAD "    for i in range(100000000):\n        pass\n", "Failed to run: too many steps");
}

static void refusals(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(scriptlet_check(HEAD "    pass\n", &err), STATUS_OK);
    assert_int_equal(scriptlet_check("def instance_placement(candidate_members, request):\n    pass\n", &err), 0);
    expect_refusal("foo", "instance_placement:1:1: undefined: foo");
    expect_refusal("x = = 1", "instance_placement:1:5: got '=', want primary expression");
    expect_refusal("def f():\n  x = 1\n  while x:\n    pass\n",
                   "instance_placement:3:3: this Starlark dialect does not support while loops");
    expect_refusal("set_target('n1')\n" HEAD "    pass\n",
                   "instance_placement:1:11: set_target: can be called only while an instance is being placed");
    expect_refusal("x = 1\n", "The function instance_placement(request, candidate_members) is missing");
    expect_refusal("instance_placement = 1\n", "instance_placement must be a function, and is of type int");
    expect_refusal("def instance_placement(a, request):\n    pass\n",
                   "The function instance_placement must have the parameters request and candidate_members, and has "
                   "(a, request)");
    char *longest = xmalloc(SCRIPTLET_SOURCE_BYTES_MAX + 2);
    memset(longest, '\n', SCRIPTLET_SOURCE_BYTES_MAX + 1);
    longest[SCRIPTLET_SOURCE_BYTES_MAX + 1] = '\0';
    expect_refusal(longest, "The scriptlet is longer than 65536 bytes");
    free(longest);
}

static void large_answers(void **state)
{
    struct host host = {0};
    struct error err;
    const char *source = HEAD "    fleet = get_instances()\n"
                              "    fleet[1].expanded_config.clear()\n" /* strings are shared, dicts are not */
                              "    log_info(len(fleet), ' ', len(fleet[0].expanded_config), ' ',"
                              " int(fleet[9999].expanded_config['volatile.something.0']))\n";
    assert_int_equal(run(source, &host, &err), STATUS_OK);
    assert_string_equal(host.lines, "1 10000 24 9999\n");
}

/* Truncated texts end with a whole character. */
static void long_texts(void **state)
{
    struct host host = {0};
    struct error err;
    const char *source =
        HEAD "    long = 'x' + 'é' * 5000\n    log_info(long)\n    print(long)\n    set_target(long)\n";
    assert_int_equal(run(source, &host, &err), STATUS_INVALID_ARGUMENT);
    assert_true(str_prefix(err.text, "Failed to run: Invalid member name: xé"));
    assert_true(str_prefix(host.lines, "1 xé"));
    assert_null(strstr(host.lines, "no UTF-8"));
}

static void log_is_bounded(void **state)
{
    struct host host = {0};
    struct error err;
    assert_int_equal(run(HEAD "    x = 'x' * 100000\n    for i in range(1000):\n        log_info(x, x)\n", &host, &err),
                     STATUS_OK);
    assert_int_equal(host.line_count, RUNNER_LOG_LINES_MAX + 1);
}

static void ends_when_nobody_waits(void **state)
{
    struct host host = {.gone_ms = time_mono_ms() + 50};
    struct error err;
    int64_t begin = time_mono_ms();
    /* Iterations are slow, so that a fast machine does not reach the step or memory limit first. */
    const char *busy =
        HEAD "    for i in range(9000000):\n        x = (i * 3 + i * 5 + i * 7 + i * 9 + i * 11 + i * 13 + "
             "i * 15 + i * 17 + i * 19 + i * 21) % 1000\n";
    assert_int_equal(run(busy, &host, &err), STATUS_CANCELLED);
    assert_true(time_mono_ms() - begin < RUNNER_TIME_MS / 2);
}

static const char *lines_path(const char *path)
{
    static char lines[64];
    snprintf(lines, sizeof(lines), "%s.lines", path);
    return lines;
}

/* A megabyte of frames, each an empty line for the log. */
static void write_lines(const char *path)
{
    static const char frame[] = {3, 0, 0, 0, FRAME_LINE, LEVEL_INFO, 0};
    FILE *file = fopen(lines_path(path), "w");
    assert_non_null(file);
    for (size_t len = 0; len < 1 << 20; len += sizeof(frame)) {
        assert_int_equal(fwrite(frame, sizeof(frame), 1, file), 1);
    }
    assert_int_equal(fclose(file), 0);
}

/* Shell commands replace covey-scriptlet. None of them may harm the daemon. */
static void misbehaving_children(void **state)
{
    static const struct {
        const char *command;
        int status;
        const char *text;
    } children[] = {
        {"exit 0", STATUS_INTERNAL, "The process that runs the scriptlet ended unexpectedly"},
        {"kill -9 $$", STATUS_INTERNAL, "The process that runs the scriptlet ended unexpectedly"},
        {"printf 'AAAABBBBCCCC' >&0; exec /bin/sleep 100", STATUS_INTERNAL,
         "The process that runs the scriptlet sent an invalid message"},
        {"printf '\\003\\0\\0\\0Q\\377\\377' >&0; exec /bin/sleep 100", STATUS_INTERNAL,
         "The process that runs the scriptlet sent an invalid message"},
        {"exec /bin/sleep 100", STATUS_INVALID_ARGUMENT, "Failed to run: timeout"},
        /* An endless stream of log lines. */
        {"for i in 0 1 2 3 4 5 6 7 8 9; do for j in 0 1 2 3 4 5 6 7 8 9; do all=\"$all $0.lines\"; done; done\n"
         "exec /bin/cat $all >&0",
         STATUS_INVALID_ARGUMENT, "Failed to run: timeout"},
    };
    char path[] = "/tmp/covey-child-XXXXXX";
    struct host host = {0};
    struct error err;
    int fd = mkstemp(path);
    assert_true(fd >= 0 && fchmod(fd, 0700) == 0 && close(fd) == 0);
    write_lines(path);
    setenv("COVEY_SCRIPTLET", path, 1);
    for (size_t i = 0; i < countof(children); i++) {
        FILE *file = fopen(path, "w");
        assert_non_null(file);
        // NOLINTNEXTLINE(clang-analyzer-nullability.*): a failed assertion does not return
        assert_true(fprintf(file, "#!/bin/sh\n%s\n", children[i].command) > 0);
        assert_int_equal(fclose(file), 0);
        struct host limited = {.time_ms = children[i].status == STATUS_INVALID_ARGUMENT ? 100 : 0};
        int64_t begin = time_mono_ms();
        assert_int_equal(run(HEAD "    pass\n", &limited, &err), children[i].status);
        assert_string_equal(err.text, children[i].text);
        assert_true(time_mono_ms() - begin < 5000);
    }
    unlink(path);
    unlink(lines_path(path));
    assert_int_equal(run(HEAD "    pass\n", &host, &err), STATUS_NOT_FOUND);
    setenv("COVEY_SCRIPTLET", SCRIPTLET_BINARY, 1);
    assert_int_equal(run(HEAD "    pass\n", &host, &err), STATUS_OK);
}

static int compare_times(const void *a, const void *b)
{
    const double one = *(const double *)a, other = *(const double *)b;
    return (one > other) - (one < other);
}

/* Times the start, compilation, one call and the exit. It takes the best of many runs, because the machine is shared.
 */
static void a_new_process_answers_quickly(void **state)
{
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
    skip();
#endif
    enum { TRIES = 100 };
    const double wanted_ms = 5;
    double times[TRIES];
    for (size_t i = 0; i < TRIES; i++) {
        struct host host = {0};
        struct error err;
        struct timespec begin, end;
        clock_gettime(CLOCK_MONOTONIC, &begin);
        assert_int_equal(run(HEAD "    set_target('n1')\n", &host, &err), STATUS_OK);
        clock_gettime(CLOCK_MONOTONIC, &end);
        times[i] = 1e3 * (double)(end.tv_sec - begin.tv_sec) + 1e-6 * (double)(end.tv_nsec - begin.tv_nsec);
    }
    qsort(times, TRIES, sizeof(times[0]), compare_times);
    print_message("a new process: %.2f ms at best, %.2f ms in the middle\n", times[0], times[TRIES / 2]);
    assert_true(times[0] < wanted_ms);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(places),
        cmocka_unit_test(failures),
        cmocka_unit_test(refusals),
        cmocka_unit_test(log_is_bounded),
        cmocka_unit_test(long_texts),
        cmocka_unit_test(large_answers),
        cmocka_unit_test(misbehaving_children),
        cmocka_unit_test(ends_when_nobody_waits),
        cmocka_unit_test(a_new_process_answers_quickly),
    };
    setenv("COVEY_SCRIPTLET", SCRIPTLET_BINARY, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
