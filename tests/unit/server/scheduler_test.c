/* When periodic jobs run, and which requests a timetable sends. Threads, the database and requests are simulated. */
#include "server/agent/system/conditions.h"
#include "server/core/base/phase.h"
#include "server/core/scheduler/failures.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/self_request.h"
#include "server/core/scheduler/timetable.h"

#include "proto/rpc/registry.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon; /* main.c is not linked */

int __wrap_background_start(const char *name, void *(*run)(void *ud), void *ud);
int __wrap_self_request_send(const struct self_request *request, struct arena *arena, struct error *err);
int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err);

void __wrap_schedule_refusal_store(const ProtobufCMessage *request, const char *failure);
int64_t __wrap_time_mono_ms(void);
int __wrap_failure_store(const struct lasting_failure *failure, struct error *err);
int __wrap_failure_is_stored(const struct lasting_failure *failure, bool *stored, struct error *err);

static int64_t clock_ms;

int64_t __wrap_time_mono_ms(void)
{
    return clock_ms;
}

static char happened[256]; /* names of started jobs, or keys of requests, each followed by ";" */

static void record_event(const char *text)
{
    snprintf(happened + strlen(happened), sizeof happened - strlen(happened), "%s;", text);
}

static void expect_happened(const char *expected)
{
    assert_string_equal(happened, expected);
    happened[0] = '\0';
}

/* ---- jobs ---- */

static struct {
    void *(*run)(void *ud);
    void *ud;
} threads[SCHEDULER_JOBS_MAX];
static size_t thread_count;
static bool triggered;

int __wrap_background_start(const char *name, void *(*run)(void *ud), void *ud)
{
    record_event(name);
    threads[thread_count].run = run;
    threads[thread_count++].ud = ud;
    return 0;
}

static void finish_threads(void)
{
    for (; thread_count > 0; thread_count--) {
        threads[thread_count - 1].run(threads[thread_count - 1].ud);
    }
}

static void do_nothing(void)
{
}

static bool is_triggered(int64_t elapsed_ms)
{
    const bool due = triggered;
    triggered = false;
    return due;
}

static void expect_tick(uint64_t term, bool serves, int64_t now_ms, const char *started)
{
    scheduler_tick(term, serves, now_ms);
    expect_happened(started);
}

static void jobs_run_when_due_and_never_twice_at_once(void **state)
{
    static const struct scheduler_job jobs[] = {
        {.name = "plain", .interval_ms = 20000, .run = do_nothing},
        {.name = "settling", .interval_ms = 1000, .run = do_nothing, .settles = true},
        {.name = "blocked", .interval_ms = 3600000, .run = do_nothing, .while_blocked = true},
        {.name = "triggered", .is_due = is_triggered, .run = do_nothing},
    };
    for (size_t i = 0; i < countof(jobs); i++) {
        scheduler_add(&jobs[i]);
    }
    daemon_set_phase(DAEMON_READY);
    expect_tick(1, false, 0, "blocked;");
    expect_tick(1, true, 1000, "plain;");
    triggered = true;
    expect_tick(1, true, SCHEDULER_SETTLE_MS, "settling;triggered;");
    triggered = true;
    expect_tick(1, true, 30000, ""); /* all are still running */
    finish_threads();
    expect_tick(1, true, 31000, "plain;settling;triggered;");
    finish_threads();
    expect_tick(1, true, 31500, "");
    expect_tick(3, true, 51000, "plain;"); /* a new term settles again */
    finish_threads();
    expect_tick(3, true, 51000 + SCHEDULER_SETTLE_MS, "settling;");
    finish_threads();
    daemon_set_phase(DAEMON_STOPPING);
    expect_tick(3, true, 100000, "");
}

static bool fails = true;

static bool hourly_is_stored;

int __wrap_failure_store(const struct lasting_failure *failure, struct error *err)
{
    if (str_eq(failure->part, "hourly")) {
        hourly_is_stored = failure->text != NULL;
    }
    return STATUS_OK;
}

int __wrap_failure_is_stored(const struct lasting_failure *failure, bool *stored, struct error *err)
{
    *stored = hourly_is_stored && str_eq(failure->part, "hourly");
    return STATUS_OK;
}

/* Some functions leave an error that they have handled in `err`. */
static int read_failing(struct sql *sql, void *ud, struct error *err)
{
    error_set(err, STATUS_INTERNAL, "disk I/O error");
    return fails ? STATUS_INTERNAL : STATUS_OK;
}

static void run_failing(void)
{
    scheduler_read(DB_LOCAL, read_failing, NULL);
}

static void a_job_that_keeps_failing_is_a_condition(void **state)
{
    static const struct scheduler_job job = {
        .name = "hourly", .interval_ms = 3600000, .run = run_failing, .while_blocked = true};
    scheduler_add(&job);
    daemon_set_phase(DAEMON_READY);
    for (int run = 0; run < 3; run++, clock_ms += SCHEDULER_RETRY_MS) {
        fails = run < 2;
        expect_tick(1, false, clock_ms, "hourly;");
        finish_threads();
        assert_int_equal(conditions_exist(), run == 1);
        assert_int_equal(hourly_is_stored, run == 1);
    }
    expect_tick(1, false, clock_ms, "");

    /* The next leader reports the first failure, if the former one has stored the series. */
    hourly_is_stored = fails = true;
    clock_ms += 3600000;
    expect_tick(2, false, clock_ms, "hourly;");
    finish_threads();
    assert_true(conditions_exist());
    fails = false;
    expect_tick(2, false, clock_ms + SCHEDULER_RETRY_MS, "hourly;");
    finish_threads();
    assert_false(conditions_exist() || hourly_is_stored);
}

/* ---- timetables ---- */

#define MINUTE(n) ((n)*INT64_C(60) * 1000000000)

enum { OBJECTS = 3 };
static struct {
    const char *schedule;
    int64_t created_ns;
} objects[OBJECTS + 1];
static int64_t busy_object;
static int answer, read_status;
static unsigned reads;

int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err)
{
    reads++;
    return read_status != STATUS_OK ? read_status : fn(NULL, ud, err);
}

int __wrap_self_request_send(const struct self_request *request, struct arena *arena, struct error *err)
{
    record_event(request->key);
    return answer;
}

void __wrap_schedule_refusal_store(const ProtobufCMessage *request, const char *failure)
{
    record_event("refused");
}

static int list_objects(struct sql *sql, struct timetable_round *round, struct error *err)
{
    for (int64_t id = 1; id <= OBJECTS; id++) {
        const int64_t minute = timetable_due(round, objects[id].schedule, id, objects[id].created_ns);
        if (minute != 0) {
            timetable_add(round, (struct timetable_entry){id, minute, "default", "name", NULL});
        }
    }
    return STATUS_OK;
}

static bool is_busy(int64_t object)
{
    return object == busy_object;
}

static void expect_round(int64_t now_ns, const char *keys)
{
    static struct timetable timetable = {
        .event = "test", .noun = "object", .key_prefix = "k", .list = list_objects, .is_busy = is_busy};
    timetable_run(&timetable, now_ns);
    expect_happened(keys);
}

static void timetables_catch_up_and_retry(void **state)
{
    reads = 0;
    objects[1].schedule = "*/5 * * * *";
    objects[2].schedule = "0 * * * *";
    objects[3].schedule = "0 * * * *";
    objects[3].created_ns = MINUTE(61);
    expect_round(MINUTE(67), "k 1 65;k 2 60;"); /* the latest missed minute, but none before an object's creation */
    expect_round(MINUTE(67) + 1, "");
    assert_int_equal(reads, 1);
    expect_round(MINUTE(120 + TIMETABLE_CATCH_UP_MINUTES + 1), "k 1 130;"); /* minute 120 is too long ago */

    busy_object = 2;
    expect_round(MINUTE(180), "k 1 180;k 3 180;");
    expect_round(MINUTE(181), "");
    busy_object = 0;
    answer = STATUS_FAILED_PRECONDITION;
    expect_round(MINUTE(181) + 1, "k 2 180;refused;");
    answer = STATUS_UNAVAILABLE; /* other errors are not retried */
    expect_round(MINUTE(181) + 2, "k 2 180;refused;");
    expect_round(MINUTE(181) + 3, "");
    answer = STATUS_OK;
    expect_round(MINUTE(175), "k 1 175;"); /* the clock was set back into a minute that it had skipped */
    expect_round(MINUTE(175) + 1, "");

    read_status = STATUS_UNAVAILABLE;
    expect_round(MINUTE(240), "");
    read_status = STATUS_OK;
    expect_round(MINUTE(240) + 1, "k 1 240;k 2 240;k 3 240;"); /* a failed read skips nothing */
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_job_that_keeps_failing_is_a_condition),
                                       cmocka_unit_test(jobs_run_when_due_and_never_twice_at_once),
                                       cmocka_unit_test(timetables_catch_up_and_retry)};
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
