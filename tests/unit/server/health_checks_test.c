/* A pool that does not answer, and a check that fails. The surveys and the checks' result are mocked. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four headers above */
#include <cmocka.h>

#include "server/agent/system/conditions.h"
#include "server/core/base/background_task.h"
#include "server/ha/health/health.h"
#include <stdio.h>
#include <string.h>
#include <unistd.h>

struct daemon *the_daemon;
static struct arena arena;
static int64_t answer_ms[2]; /* how long the pool takes on the members 1 and 2 */
static bool lacks_inodes;    /* on the member 1 */
static struct background_task *requested;
static void (*during_survey)(void); /* runs once, after the pools have answered */
static bool checks_fail;

int __wrap_survey_take(struct survey *out, bool obstacles, struct arena *memory, struct error *err);
int __wrap_survey_take_pools(struct survey *out, int64_t timeout_ms, struct arena *memory, struct error *err);
bool __wrap_background_task_request(struct background_task *task);
int __wrap_checks_run(bool leads, struct error *err);
bool __wrap_daemon_leads(struct daemon *daemon);
void __wrap_daemon_name(struct daemon *daemon, char *out, size_t size);
struct arena *__wrap_rpc_arena(struct rpc_call *call);

int __wrap_survey_take_pools(struct survey *out, int64_t timeout_ms, struct arena *memory, struct error *err)
{
    *out = (struct survey){.arena = memory, .pools = arena_alloc(memory, 2 * sizeof *out->pools), .pool_count = 2};
    for (size_t i = 0; i < 2; i++) {
        const bool late = answer_ms[i] > timeout_ms;
        out->pools[i] = (struct pool_usage){
            .pool = "slow", .member_id = i + 1, .timed_out = late, .failure = late ? "Deadline Exceeded" : NULL};
        out->pools[i].lacks_inodes = lacks_inodes && i == 0 && !late;
    }
    void (*meanwhile)(void) = during_survey;
    during_survey = NULL;
    if (meanwhile != NULL) {
        meanwhile();
    }
    return STATUS_OK;
}

int __wrap_survey_take(struct survey *out, bool obstacles, struct arena *memory, struct error *err)
{
    return __wrap_survey_take_pools(out, 2000, memory, err);
}

bool __wrap_background_task_request(struct background_task *task)
{
    requested = task;
    return true;
}

int __wrap_checks_run(bool leads, struct error *err)
{
    return checks_fail ? error_set(err, STATUS_INTERNAL, "disk I/O error") : STATUS_OK;
}

bool __wrap_daemon_leads(struct daemon *daemon)
{
    return false;
}

void __wrap_daemon_name(struct daemon *daemon, char *out, size_t size)
{
    snprintf(out, size, "node2");
}

struct arena *__wrap_rpc_arena(struct rpc_call *call)
{
    return &arena;
}

static void only_a_pool_that_never_answers_is_reported(void **state)
{
    enum { SLOW = 15000, HUNG = 3600000 };
    static const struct {
        int64_t first_ms, second_ms;
        uint64_t reported;
    } rounds[] = {
        {SLOW, 0, 0}, {SLOW, 0, 0},    {SLOW, 0, 0}, {HUNG, 0, 0},
        {HUNG, 0, 1}, {HUNG, HUNG, 1}, {0, HUNG, 2}, {0, 0, 0}, /* an answer ends it */
        {0, SLOW, 0},                                           /* and no earlier result returns */
    };
    for (size_t i = 0; i < countof(rounds); i++) {
        struct findings findings = {.arena = &arena};
        if (requested != NULL) {
            requested->run(NULL);
            requested = NULL;
        }
        answer_ms[0] = rounds[i].first_ms;
        answer_ms[1] = rounds[i].second_ms;
        assert_int_equal(check_pools_and_replicas(&findings, ERROR_IGNORED), STATUS_OK);
        assert_int_equal(findings.count, rounds[i].reported != 0);
        if (findings.count > 0) {
            assert_int_equal(findings.list[0].kind, WARNING_POOL_UNAVAILABLE);
            assert_int_equal(findings.list[0].member, rounds[i].reported);
            assert_string_equal(findings.list[0].name, "slow");
            assert_string_equal(findings.list[0].cause, "Its storage does not answer in time.");
        }
    }
}

static void a_late_answer_does_not_end_a_shortage(void **state)
{
    static const struct {
        int64_t answer_ms;
        bool lacks_inodes;
    } rounds[] = {{0, true}, {3000, true}, {3000, true}, {0, false}, {3000, false}};
    answer_ms[1] = 0;
    for (size_t i = 0; i < countof(rounds); i++) {
        struct findings findings = {.arena = &arena};
        answer_ms[0] = rounds[i].answer_ms;
        lacks_inodes = rounds[i].lacks_inodes;
        assert_int_equal(check_pools_and_replicas(&findings, ERROR_IGNORED), STATUS_OK);
        assert_int_equal(findings.count, lacks_inodes);
        if (findings.count > 0) {
            assert_int_equal(findings.list[0].kind, WARNING_POOL_FULL);
        }
    }
}

static void ask_in_time_about_a_shortage(void)
{
    struct findings findings = {.arena = &arena};
    usleep(2000); /* so that this question is the later one */
    lacks_inodes = true;
    assert_int_equal(check_pools_and_replicas(&findings, ERROR_IGNORED), STATUS_OK);
}

static void a_long_survey_keeps_later_answers(void **state)
{
    struct findings findings = {.arena = &arena};
    answer_ms[0] = 0;
    lacks_inodes = false;
    during_survey = ask_in_time_about_a_shortage;
    requested->run(NULL);
    answer_ms[0] = 3000;
    assert_int_equal(check_pools_and_replicas(&findings, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(findings.count, 1);
    assert_int_equal(findings.list[0].kind, WARNING_POOL_FULL);
}

static const Covey__V1__MemberExamination *examine(void)
{
    Covey__V1__MemberExamination *answer = NULL;
    struct error err = ERROR_INIT;
    assert_int_equal(examine_member(NULL, NULL, &answer, &err, NULL), STATUS_OK);
    return answer;
}

static void a_failed_check_is_a_problem_and_hides_no_other(void **state)
{
    const struct condition known = {.kind = WARNING_DISK_FULL, .cause = "The disk is full."};
    assert_int_equal(examine()->n_problems, 0);
    checks_fail = true;
    condition_set(&known);
    const Covey__V1__MemberExamination *answer = examine();
    condition_clear(&known);
    assert_int_equal(answer->n_problems, 2);
    assert_string_equal(answer->problems[0]->check, "checks");
    assert_string_equal(answer->problems[0]->severity, "high");
    assert_string_equal(answer->problems[0]->location, "node2");
    assert_non_null(strstr(answer->problems[0]->description, "disk I/O error"));
    assert_non_null(strstr(answer->problems[1]->description, known.cause));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_a_pool_that_never_answers_is_reported),
                                       cmocka_unit_test(a_late_answer_does_not_end_a_shortage),
                                       cmocka_unit_test(a_long_survey_keeps_later_answers),
                                       cmocka_unit_test(a_failed_check_is_a_problem_and_hides_no_other)};
    arena_init(&arena);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    arena_clear(&arena);
    return failed;
}
