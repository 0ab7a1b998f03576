/* The table of jobs: every pair of kinds, the order of waiting jobs, and the limits of a wait. The clock stands still
 * unless a test advances it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/core/base/daemon.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/job_interrupts.h"
#include "server/core/operations/job_report.h"
#include "server/core/operations/operations_private.h"
#include <stdatomic.h>

enum { ID = 7, OTHER = 8, POLL_MS = 1, TEST_SECONDS_MAX = 120 };

struct daemon *the_daemon;
static atomic_int_fast64_t now_ms;
static atomic_bool leads = true;

struct waiter {
    struct job_request request;
    struct job_claim claims[2];
    struct op *op;
    pthread_t thread;
    struct job *job;
    struct error err;
    atomic_uint sleeps; /* each follows a check that found it blocked */
    atomic_bool has_returned;
};

static thread_local struct waiter *own_waiter;

int64_t __wrap_time_mono_ms(void);
void __wrap_time_deadline(struct timespec *out, int64_t ms);
bool __wrap_daemon_leads(struct daemon *daemon);
uint64_t __wrap_daemon_leader_id(struct daemon *daemon);

int64_t __wrap_time_mono_ms(void)
{
    return now_ms;
}

static atomic_bool polls; /* otherwise only a signal wakes a waiter, so that a lost one fails the test */

void __wrap_time_deadline(struct timespec *out, int64_t ms)
{
    clock_gettime(CLOCK_MONOTONIC, out);
    const int64_t ns = out->tv_nsec + (polls ? POLL_MS : INT64_C(2000) * TEST_SECONDS_MAX) * 1000000;
    *out = (struct timespec){.tv_sec = out->tv_sec + ns / 1000000000, .tv_nsec = ns % 1000000000};
    own_waiter->sleeps++;
}

bool __wrap_daemon_leads(struct daemon *daemon)
{
    return leads;
}

uint64_t __wrap_daemon_leader_id(struct daemon *daemon)
{
    return 2;
}

static void *run_waiter(void *ud)
{
    own_waiter = ud;
    job_owner_set_operation(own_waiter->op);
    job_begin(&own_waiter->request, &own_waiter->job, &own_waiter->err);
    own_waiter->has_returned = true;
    return NULL;
}

/* Returns whether the waiter has gone to sleep this often, or else has returned. */
static bool sleeps(const struct waiter *waiter, unsigned count)
{
    while (waiter->sleeps < count && !waiter->has_returned) {
        usleep(POLL_MS * 1000);
    }
    return !waiter->has_returned;
}

/* Returns whether the request waits. */
static bool arrive(struct waiter *waiter)
{
    waiter->request.claims = waiter->claims;
    waiter->request.count = waiter->claims[1].id != 0 ? 2 : 1;
    assert_int_equal(pthread_create(&waiter->thread, NULL, run_waiter, waiter), 0);
    return sleeps(waiter, 1);
}

static int result_of(const struct waiter *waiter)
{
    pthread_join(waiter->thread, NULL);
    return (int)waiter->err.code;
}

static void expect_turn(struct waiter *waiter)
{
    assert_int_equal(result_of(waiter), STATUS_OK);
    job_end(&waiter->job);
}

static struct job *hold(enum job_kind kind, int64_t id)
{
    struct job *job = job_try(kind, id);
    assert_non_null(job);
    return job;
}

static bool is_free(enum job_kind kind, int64_t id)
{
    AUTO(job_end) struct job *job = job_try(kind, id);
    return job != NULL;
}

/* ---- the table ---- */

static void check_pair(enum job_kind held, enum job_kind requested, uint64_t member)
{
    const bool same_object = job_kind_object(held) == job_kind_object(requested);
    const enum job_relation relation = same_object ? job_kind_relation(requested, held) : JOB_COEXISTS;
    const bool coexists = relation == JOB_COEXISTS || relation == JOB_COEXISTS_UNLESS_ALONE;
    const bool waits = relation == JOB_COEXISTS_ON_MEMBER ? member != 0 : !coexists;
    struct job *holder = hold(held, ID);
    struct job_request request = {
        .claims = &(struct job_claim){requested, ID, member}, .count = 1, .wait = JOB_WAIT_NONE};
    struct job *job = NULL;
    struct error err = ERROR_INIT;
    assert_int_equal(job_begin(&request, &job, &err), waits ? STATUS_FAILED_PRECONDITION : STATUS_OK);
    assert_true(is_free(requested, OTHER));
    if (waits) {
        AUTO(free_memory)
        char *text =
            xasprintf("%s is busy running a \"%s\" operation; the server's background work has held it for 0 s",
                      held < JOB_FIRST_VOLUME_KIND ? "Instance" : "Storage volume", job_kind_info(held)->action);
        assert_string_equal(err.text, text);
        assert_int_equal(err.cause, CAUSE_BUSY);
        job_end(&holder);
        assert_int_equal(job_begin(&request, &job, &err), STATUS_OK);
    }
    job_end(&holder);
    job_end(&job);
}

static void each_kind_is_requested_during_each_other(void **state)
{
    for (enum job_kind held = 0; held < JOB_KINDS; held++) {
        assert_non_null(job_kind_info(held)->name);
        for (enum job_kind requested = 0; requested < JOB_KINDS; requested++) {
            check_pair(held, requested, 0);
            check_pair(held, requested, 1);
        }
    }
}

/* A holder decides about its phases, and a move admits only its own instance to a volume. */
static bool is_excluded(enum job_kind requested, enum job_kind held)
{
    const enum job_relation relation = job_kind_relation(requested, held);
    return relation == JOB_WAITS || relation == JOB_COEXISTS_UNLESS_ALONE || relation == JOB_COEXISTS_FOR_INSTANCE ||
           relation == JOB_COEXISTS_IN_COPY;
}

static void expect_exclusion(const enum job_kind *these, const enum job_kind *those)
{
    for (const enum job_kind *one = these; *one != JOB_KINDS; one++) {
        for (const enum job_kind *other = those; *other != JOB_KINDS; other++) {
            assert_true(is_excluded(*one, *other));
            assert_true(is_excluded(*other, *one));
        }
    }
}

#define KINDS(...) ((const enum job_kind[]){__VA_ARGS__, JOB_KINDS})
#define WRITERS                                                                                                        \
    JOB_CREATE, JOB_UPDATE, JOB_APPLY, JOB_RENAME, JOB_MIGRATE, JOB_DELETE, JOB_REBUILD, JOB_REFRESH, JOB_RESTORE,     \
        JOB_RECOVER
#define READERS JOB_SNAPSHOT, JOB_SCHEDULED_SNAPSHOT, JOB_COPY, JOB_SEND, JOB_PUBLISH, JOB_REPLICATE, JOB_BACKUP
#define REPLACERS JOB_VOLUME_MOVE, JOB_VOLUME_REFRESH, JOB_VOLUME_RESTORE, JOB_VOLUME_RECOVER, JOB_VOLUME_REMAP

/* Independent of the table: without these exclusions, data would be lost. */
static void the_table_protects_data(void **state)
{
    expect_exclusion(KINDS(JOB_FORCE_STOP), KINDS(JOB_CREATE, JOB_UPDATE, JOB_APPLY, JOB_RENAME, JOB_MIGRATE,
                                                  JOB_DELETE, JOB_REBUILD, JOB_RESTORE, JOB_RECOVER));
    expect_exclusion(KINDS(WRITERS), KINDS(WRITERS, READERS, JOB_START, JOB_STOP, JOB_RESTART, JOB_FORCE_RESTART,
                                           JOB_FORCE_STOP_EPHEMERAL, JOB_CHECK, JOB_INSPECT));
    expect_exclusion(KINDS(JOB_FORCE_STOP_EPHEMERAL), KINDS(READERS, JOB_RESTART));
    expect_exclusion(KINDS(JOB_FORCE_STOP), KINDS(JOB_REPLICATE));
    expect_exclusion(KINDS(JOB_INSPECT, JOB_DUE_START), KINDS(JOB_RESTART, JOB_FORCE_RESTART, JOB_START));
    expect_exclusion(KINDS(JOB_DUE_START), KINDS(JOB_CREATE, JOB_RENAME, JOB_MIGRATE, JOB_DELETE, JOB_REBUILD,
                                                 JOB_REFRESH, JOB_RESTORE, JOB_RECOVER));
    expect_exclusion(KINDS(JOB_START), KINDS(JOB_STOP, JOB_FORCE_STOP));
    expect_exclusion(KINDS(JOB_VISIT), KINDS(JOB_MIGRATE, JOB_SEND));
    expect_exclusion(KINDS(JOB_READ_DATA), KINDS(JOB_UPDATE, JOB_APPLY));
    expect_exclusion(KINDS(JOB_LEASE),
                     KINDS(JOB_RENAME, JOB_MIGRATE, JOB_DELETE, JOB_REBUILD, JOB_REFRESH, JOB_RESTORE, JOB_RECOVER));
    expect_exclusion(KINDS(REPLACERS, JOB_VOLUME_HAND_OVER),
                     KINDS(REPLACERS, JOB_VOLUME_HAND_OVER, JOB_VOLUME_ATTACH, JOB_VOLUME_VISIT, JOB_VOLUME_RESIZE,
                           JOB_VOLUME_COPY, JOB_VOLUME_SNAPSHOT, JOB_VOLUME_SCHEDULED_SNAPSHOT, JOB_VOLUME_DELETE));
    expect_exclusion(KINDS(JOB_VOLUME_CHANGE_OWNERS), KINDS(JOB_VOLUME_KEEP_OWNERS));
    expect_exclusion(KINDS(JOB_VOLUME_PIN), KINDS(JOB_VOLUME_HAND_OVER));
    expect_exclusion(KINDS(JOB_VOLUME_UPDATE), KINDS(JOB_VOLUME_UPDATE));
}

static void a_shutdown_admits_only_forced_stops(void **state)
{
    for (const enum job_kind *kind = KINDS(JOB_MIGRATE, JOB_RESTORE, JOB_RECOVER); *kind != JOB_KINDS; kind++) {
        struct waiter early = {.claims = {{.kind = JOB_FORCE_STOP, .id = ID}}};
        struct error err = ERROR_INIT;
        AUTO(job_end) struct job *holder = hold(*kind, ID);
        assert_int_equal(job_enter_phase(holder, JOB_PHASE_ALONE, ID, &err), STATUS_OK);
        assert_true(arrive(&early));
        assert_int_equal(job_enter_phase(holder, JOB_PHASE_STOP, ID, &err), STATUS_OK);
        expect_turn(&early);
        for (enum job_kind other = 0; other < JOB_FIRST_VOLUME_KIND; other++) {
            const bool coexists = job_kind_relation(other, *kind) == JOB_COEXISTS;
            assert_int_equal(is_free(other, ID), coexists || other == JOB_FORCE_STOP);
        }
        assert_int_equal(job_enter_phase(holder, JOB_PHASE_ALONE, ID, &err), STATUS_OK);
        assert_false(is_free(JOB_FORCE_STOP, ID));
    }
}

static void *end_shutdown(void *ud)
{
    own_waiter = ud;
    job_enter_phase(own_waiter->job, JOB_PHASE_ALONE, ID, &own_waiter->err);
    own_waiter->has_returned = true;
    return NULL;
}

static void a_shutdown_ends_after_its_forced_stops(void **state)
{
    struct waiter move = {.job = hold(JOB_MIGRATE, ID)};
    struct job *stop = hold(JOB_FORCE_STOP, ID);
    assert_int_equal(pthread_create(&move.thread, NULL, end_shutdown, &move), 0);
    assert_true(sleeps(&move, 1));
    assert_false(is_free(JOB_FORCE_STOP, ID));
    job_end(&stop);
    expect_turn(&move);
}

static void a_copy_admits_limits_before_those_that_wait_for_it(void **state)
{
    struct waiter replicas = {.claims = {{.kind = JOB_REPLICATE, .id = ID}}, .request.wait = JOB_WAIT_AUTOMATIC};
    struct waiter move = {.job = hold(JOB_MIGRATE, ID)};
    assert_true(arrive(&replicas));
    assert_false(is_free(JOB_ADJUST, ID));
    assert_int_equal(job_enter_phase(move.job, JOB_PHASE_COPY, ID, &move.err), STATUS_OK);
    assert_true(is_free(JOB_FREEZE, ID) && is_free(JOB_FORCE_STOP, ID) && is_free(JOB_APPLY, ID));
    assert_false(is_free(JOB_UPDATE, ID) || is_free(JOB_STOP, ID) || is_free(JOB_SNAPSHOT, ID));
    struct job *limit = hold(JOB_ADJUST, ID);
    assert_int_equal(pthread_create(&move.thread, NULL, end_shutdown, &move), 0);
    assert_true(sleeps(&move, 1));
    job_end(&limit);
    expect_turn(&move);
    expect_turn(&replicas);
}

static void a_volume_in_a_move_is_attached_only_to_its_instance(void **state)
{
    struct job_claim claim = {.kind = JOB_VOLUME_MOVE, .id = ID, .instance = "own"};
    struct job_request request = {.claims = &claim, .count = 1, .wait = JOB_WAIT_NONE};
    AUTO(job_end) struct job *move = NULL;
    AUTO(job_end) struct job *attachment = NULL;
    assert_int_equal(job_begin(&request, &move, ERROR_IGNORED), STATUS_OK);
    claim = (struct job_claim){.kind = JOB_VOLUME_ATTACH, .id = ID, .instance = "other"};
    assert_int_not_equal(job_begin(&request, &attachment, ERROR_IGNORED), STATUS_OK);
    claim.instance = "own";
    assert_int_equal(job_begin(&request, &attachment, ERROR_IGNORED), STATUS_OK);
}

/* ---- the order ---- */

static void waiters_are_served_in_order(void **state)
{
    struct waiter waiters[8] = {0};
    struct job *holder = hold(JOB_SNAPSHOT, ID);
    for (size_t i = 0; i < countof(waiters); i++) {
        waiters[i].claims[0] = (struct job_claim){.kind = JOB_UPDATE, .id = ID};
        assert_true(arrive(&waiters[i]));
    }
    job_end(&holder);
    for (size_t i = 0; i < countof(waiters); i++) {
        expect_turn(&waiters[i]); /* it would never come if a later waiter had the instance */
    }
}

/* A due start that found its instance busy would let one of lower priority go first. */
static void the_reconciler_does_not_turn_a_due_start_away(void **state)
{
    for (const enum job_kind *kind = KINDS(JOB_APPLY, JOB_CHECK, JOB_INSPECT); *kind != JOB_KINDS; kind++) {
        struct job *holder = hold(*kind, ID);
        assert_true(is_free(JOB_DUE_START, ID));
        job_end(&holder);
    }
}

static void shared_claims_do_not_starve_a_waiter(void **state)
{
    struct waiter restore = {.claims = {{JOB_VOLUME_RESTORE, ID}}};
    struct job *copy = hold(JOB_VOLUME_COPY, ID);
    assert_true(is_free(JOB_VOLUME_COPY, ID));
    assert_true(arrive(&restore));
    assert_false(is_free(JOB_VOLUME_COPY, ID));
    assert_true(is_free(JOB_VOLUME_UPDATE, ID)); /* this would not delay the waiter */
    job_end(&copy);
    expect_turn(&restore);
}

static void a_forced_stop_passes_waiters(void **state)
{
    struct waiter move = {.claims = {{JOB_MIGRATE, ID}}, .request.wait = JOB_WAIT_AUTOMATIC};
    struct waiter kill = {.claims = {{JOB_FORCE_STOP, ID}}};
    struct job *holder = hold(JOB_STOP, ID);
    assert_true(arrive(&move));
    assert_true(is_free(JOB_FORCE_STOP, ID));
    job_end(&holder);
    assert_int_equal(result_of(&move), STATUS_OK);
    assert_int_equal(job_enter_phase(move.job, JOB_PHASE_ALONE, ID, &move.err), STATUS_OK);

    struct waiter rename = {.claims = {{JOB_RENAME, ID}}};
    assert_true(arrive(&rename));
    assert_true(arrive(&kill));
    job_end(&move.job);
    expect_turn(&kill);
    expect_turn(&rename);
}

static void a_job_gets_all_claims_or_none(void **state)
{
    struct job_claim claims[] = {{JOB_REFRESH, OTHER}, {JOB_COPY, ID}};
    struct job_request request = {.claims = claims, .count = 2, .wait = JOB_WAIT_NONE};
    struct job *holder = hold(JOB_START, ID), *job = NULL;
    assert_int_equal(job_begin(&request, &job, ERROR_IGNORED), STATUS_FAILED_PRECONDITION);
    assert_int_equal(request.refused, 1);
    assert_true(is_free(JOB_START, OTHER));

    /* Taking one object after the other, these two would wait for each other. */
    struct waiter there = {.claims = {{JOB_REFRESH, OTHER}, {JOB_COPY, ID}}};
    struct waiter back = {.claims = {{JOB_REFRESH, ID}, {JOB_COPY, OTHER}}};
    assert_true(arrive(&there));
    assert_true(arrive(&back));
    job_end(&holder);
    assert_int_equal(result_of(&there), STATUS_OK);
    job_release(there.job, JOB_COPY);
    assert_true(job_has(there.job, JOB_REFRESH, OTHER));
    assert_false(job_has(there.job, JOB_COPY, ID));
    job_end(&there.job);
    expect_turn(&back);
}

static void a_job_that_excludes_itself_fails_at_once(void **state)
{
    struct waiter refresh = {.claims = {{JOB_REFRESH, ID}, {JOB_COPY, ID}}};
    struct waiter twice = {.claims = {{JOB_VOLUME_SNAPSHOT, ID}, {JOB_VOLUME_SNAPSHOT, ID}}};
    assert_false(arrive(&refresh));
    assert_int_equal(result_of(&refresh), STATUS_FAILED_PRECONDITION);
    assert_false(arrive(&twice));
    expect_turn(&twice);
}

static void nested_requests_pass_those_that_wait_for_the_caller(void **state)
{
    struct waiter restore = {.claims = {{JOB_VOLUME_RESTORE, ID}, {JOB_INSPECT, ID}}};
    struct waiter attach = {.claims = {{JOB_VOLUME_ATTACH, ID}}, .request.is_nested = true};
    struct job *restart = hold(JOB_RESTART, ID);
    assert_true(arrive(&restore));
    assert_false(arrive(&attach));
    expect_turn(&attach);

    struct job *kill = hold(JOB_FORCE_STOP, ID);
    struct waiter start = {.claims = {{JOB_START, ID}}, .request.within = restart};
    assert_true(arrive(&start));
    job_end(&kill);
    expect_turn(&start);
    job_end(&restart);
    expect_turn(&restore);
}

/* ---- the limits ---- */

static bool still_waits_after(const struct waiter *waiter, int64_t ms)
{
    now_ms += ms;
    return sleeps(waiter, waiter->sleeps + 2);
}

static void waits_end(void **state)
{
    struct waiter user = {.claims = {{JOB_START, ID}, {JOB_START, OTHER}}};
    struct waiter automatic = {.claims = {{JOB_MIGRATE, ID}}, .request.wait = JOB_WAIT_AUTOMATIC};
    struct waiter deposed = {.claims = {{JOB_MIGRATE, ID}}, .request.wait = JOB_WAIT_AUTOMATIC};
    AUTO(job_end) struct job *holder = hold(JOB_REBUILD, ID);
    polls = true;
    assert_true(arrive(&user));
    assert_true(arrive(&automatic));
    assert_true(still_waits_after(&user, JOB_WAIT_USER_MS - 1));
    assert_false(is_free(JOB_UPDATE, OTHER));
    now_ms++;
    assert_int_equal(result_of(&user), STATUS_FAILED_PRECONDITION);
    assert_string_equal(
        user.err.text,
        "Instance is busy running a \"rebuild\" operation; the server's background work has held it for 10 s");
    assert_true(is_free(JOB_UPDATE, OTHER));

    assert_true(still_waits_after(&automatic, JOB_WAIT_AUTOMATIC_MS - JOB_WAIT_USER_MS - 1));
    now_ms++;
    assert_int_equal(result_of(&automatic), STATUS_FAILED_PRECONDITION);

    assert_true(arrive(&deposed));
    leads = false;
    now_ms += JOB_WAIT_USER_MS;
    assert_int_equal(result_of(&deposed), STATUS_UNAVAILABLE);
    assert_true(deposed.err.not_leader);
    leads = true;
    polls = false;
}

/* Nothing wakes the restore when its time is up, as on a busy machine. */
static void a_waiter_whose_time_is_up_delays_nobody(void **state)
{
    struct waiter restore = {.claims = {{JOB_VOLUME_RESTORE, ID}, {JOB_INSPECT, ID}}};
    AUTO(job_end) struct job *holder = hold(JOB_VOLUME_COPY, ID);
    assert_true(arrive(&restore));
    now_ms += JOB_WAIT_USER_MS;
    assert_true(is_free(JOB_START, ID));
    assert_int_equal(result_of(&restore), STATUS_FAILED_PRECONDITION);
}

static void users_wait_for_automatic_work(void **state)
{
    struct waiter start = {.claims = {{JOB_START, ID}}};
    struct waiter rename = {.claims = {{JOB_RENAME, ID}}};
    struct waiter late = {.claims = {{JOB_START, ID}}};
    struct job *holder = hold(JOB_REPLICATE, ID);
    polls = true;
    assert_true(arrive(&start));
    assert_true(arrive(&rename));
    assert_true(still_waits_after(&start, INT64_C(3) * JOB_WAIT_USER_MS));
    assert_true(still_waits_after(&rename, 0));
    job_end(&holder);
    assert_int_equal(result_of(&start), STATUS_OK);
    assert_true(still_waits_after(&rename, 0)); /* it has seen the start, and its time begins */
    assert_true(still_waits_after(&rename, JOB_WAIT_USER_MS - 1));
    now_ms++;
    assert_int_equal(result_of(&rename), STATUS_FAILED_PRECONDITION);
    assert_string_equal(
        rename.err.text,
        "Instance is busy running a \"start\" operation; the server's background work has held it for 10 s");
    job_end(&start.job);

    holder = hold(JOB_SCHEDULED_SNAPSHOT, ID);
    assert_true(arrive(&late));
    assert_true(still_waits_after(&late, JOB_WAIT_AUTOMATIC_MS - 1));
    now_ms++;
    assert_int_equal(result_of(&late), STATUS_FAILED_PRECONDITION);
    job_end(&holder);
    polls = false;
}

/* ---- owners ---- */

static const struct op_kind cancellable = {.description = "Migrating instance", .may_cancel = true};
static const struct op_kind uncancellable = {.description = "Renaming instance"};

static struct op operation(const char *uuid, const struct op_kind *kind, const char *project)
{
    struct op op = {.kind = kind, .project = (char *)project, .requestor = {.protocol = "unix", .username = "alice"}};
    snprintf(op.uuid, sizeof op.uuid, "%s", uuid);
    return op;
}

static struct job *hold_for(struct op *op, enum job_kind kind, int64_t id)
{
    struct waiter holder = {.claims = {{kind, id}}, .op = op};
    assert_false(arrive(&holder));
    assert_int_equal(result_of(&holder), STATUS_OK);
    return holder.job;
}

static void expect_refusal(struct op *op, const char *hint)
{
    struct waiter refused = {.claims = {{JOB_START, ID}}, .request.wait = JOB_WAIT_NONE, .op = op};
    assert_false(arrive(&refused));
    assert_int_equal(result_of(&refused), STATUS_FAILED_PRECONDITION);
    AUTO(free_memory) char *text = xasprintf("Instance is busy running a \"migrate\" operation; %s", hint);
    assert_string_equal(refused.err.text, text);
}

static void a_refusal_names_the_owner_to_those_who_may_see_it(void **state)
{
    struct op move = operation("M", &cancellable, "web"), own = operation("A", &uncancellable, "web");
    struct op other = operation("B", &uncancellable, "db");
    AUTO(job_end) struct job *holder = hold_for(&move, JOB_MIGRATE, ID);
    now_ms += 3000;
    expect_refusal(&own, "operation M of alice has held it for 3 s; cancel that with \"covey operation delete M\"");
    expect_refusal(&other, "operation M has held it for 3 s; cancel that with \"covey operation delete M\"");
    other.requestor.restricted = true;
    expect_refusal(&other, "another request has held it for 3 s");
    assert_int_equal(op_end_cancellation(&move, ERROR_IGNORED), STATUS_OK);
    expect_refusal(&own, "operation M of alice has held it for 3 s, and cannot be cancelled");
}

static void a_forced_stop_interrupts_only_its_own_branch(void **state)
{
    struct op batch = operation("E", &cancellable, ""), own = batch, neighbour = batch;
    struct waiter rename = {.claims = {{JOB_RENAME, ID}}}, kill = {.claims = {{JOB_FORCE_STOP, ID}}};
    struct error err = ERROR_INIT;
    own.parent = neighbour.parent = &batch;
    struct job *holder = hold_for(&own, JOB_REBUILD, ID);
    AUTO(job_end) struct job *other = hold_for(&neighbour, JOB_REBUILD, OTHER);
    assert_true(arrive(&rename));
    assert_false(op_cancelled(&own));
    assert_true(arrive(&kill));
    assert_int_equal(op_end_cancellation(&own, &err), STATUS_CANCELLED);
    assert_string_equal(err.text, "Interrupted by a forced stop");
    assert_false(op_cancelled(&batch) || op_cancelled(&neighbour));
    job_end(&holder);
    expect_turn(&kill);
    expect_turn(&rename);
}

static void a_forced_stop_outwaits_work_past_its_switch(void **state)
{
    struct op batch = operation("E", &cancellable, ""), branch = batch;
    struct waiter kill = {.claims = {{JOB_FORCE_STOP, ID}}};
    branch.parent = &batch;
    struct job *holder = hold_for(&branch, JOB_REBUILD, ID);
    assert_int_equal(op_end_cancellation(&branch, ERROR_IGNORED), STATUS_OK);
    batch.cancelled = true;
    polls = true;
    assert_true(arrive(&kill));
    assert_true(still_waits_after(&kill, INT64_C(3) * JOB_WAIT_USER_MS));
    assert_false(op_cancelled(&branch));
    job_end(&holder);
    expect_turn(&kill);
    polls = false;
}

static void a_cancellation_ends_a_wait(void **state)
{
    struct op op = operation("W", &cancellable, "");
    struct waiter move = {.claims = {{JOB_MIGRATE, ID}}, .op = &op};
    struct waiter cleanup = {.claims = {{JOB_START, ID}}, .request.is_nested = true, .op = &op};
    struct job *holder = hold(JOB_REBUILD, ID);
    assert_true(arrive(&move));
    assert_true(arrive(&cleanup));
    op.cancelled = true;
    job__cancel_waits("W");
    assert_int_equal(result_of(&move), STATUS_CANCELLED);
    job_end(&holder);
    expect_turn(&cleanup);
}

static void a_report_shows_who_waits_for_whom(void **state)
{
    struct waiter move = {.claims = {{JOB_MIGRATE, ID}}, .request.wait = JOB_WAIT_AUTOMATIC};
    struct job *holder = hold(JOB_RESTART, ID);
    struct job_report *jobs = NULL;
    struct arena arena;
    arena_init(&arena);
    polls = true;
    job_note_awaited_member(3);
    assert_true(arrive(&move));
    assert_true(still_waits_after(&move, 5000));
    assert_int_equal(jobs_report(&arena, &jobs), 2);
    assert_true(jobs[0].is_running && jobs[0].awaited_member == 3 && jobs[0].age_ms == 5000);
    assert_true(jobs[0].delay_ms == 5000 && jobs[0].delayed.kind == JOB_MIGRATE);
    assert_true(!jobs[1].is_running && jobs[1].blocker == jobs[0].number && jobs[1].awaited_member == 0);
    job_end(&holder);
    expect_turn(&move);
    assert_int_equal(jobs_report(&arena, &jobs), 0);
    arena_clear(&arena);
    polls = false;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_kind_is_requested_during_each_other),
        cmocka_unit_test(the_table_protects_data),
        cmocka_unit_test(a_shutdown_admits_only_forced_stops),
        cmocka_unit_test(a_shutdown_ends_after_its_forced_stops),
        cmocka_unit_test(a_copy_admits_limits_before_those_that_wait_for_it),
        cmocka_unit_test(a_volume_in_a_move_is_attached_only_to_its_instance),
        cmocka_unit_test(waiters_are_served_in_order),
        cmocka_unit_test(the_reconciler_does_not_turn_a_due_start_away),
        cmocka_unit_test(shared_claims_do_not_starve_a_waiter),
        cmocka_unit_test(a_forced_stop_passes_waiters),
        cmocka_unit_test(a_job_gets_all_claims_or_none),
        cmocka_unit_test(a_job_that_excludes_itself_fails_at_once),
        cmocka_unit_test(nested_requests_pass_those_that_wait_for_the_caller),
        cmocka_unit_test(waits_end),
        cmocka_unit_test(a_waiter_whose_time_is_up_delays_nobody),
        cmocka_unit_test(users_wait_for_automatic_work),
        cmocka_unit_test(a_refusal_names_the_owner_to_those_who_may_see_it),
        cmocka_unit_test(a_forced_stop_interrupts_only_its_own_branch),
        cmocka_unit_test(a_forced_stop_outwaits_work_past_its_switch),
        cmocka_unit_test(a_cancellation_ends_a_wait),
        cmocka_unit_test(a_report_shows_who_waits_for_whom),
    };
    alarm(TEST_SECONDS_MAX); /* a waiter that never gets its turn would hang the test */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
