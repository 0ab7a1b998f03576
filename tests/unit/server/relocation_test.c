/* Drives relocations on a model of two members, with a failure, a cancellation, a deletion or a leader change at every
 * phase, and with every pair of them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/services/instances/relocation/phases.h"
#include <stdio.h>
#include <string.h>

enum fault_kind {
    FAIL_BEFORE, /* the step has no effect */
    FAIL_AFTER,  /* only its answer is lost */
    CANCEL,
    DELETE,
    LEADER_BEFORE,
    LEADER_AFTER,
    FAULT_KINDS
};

struct fault {
    enum relocation_phase phase; /* RELOCATION_END: never */
    enum fault_kind kind;
    bool fired;
};

struct request {
    enum relocation_method method;
    bool should_run, fenced;
};

static const struct request requests[] = {
    {METHOD_COLD, true, false},   {METHOD_COLD, false, false},   {METHOD_LIVE_OR_COLD, true, false},
    {METHOD_LIVE, true, false},   {METHOD_LIVE, false, false},   {METHOD_COLD, true, true},
    {METHOD_REPLICA, true, true}, {METHOD_REPLICA, false, true},
};

struct world {
    struct request request;
    struct relocation_state state;
    struct fault faults[2];
    enum relocation_place row;
    bool runs;
    bool reserved; /* the current run has recorded new volumes */
    bool complete; /* the target has all that the instance has written */
    bool cancelled, deposed, start_failed, unreadable, no_target, boot_starts;
    char trace[512];
};

static int observe(void *ud, struct error *err)
{
    struct world *world = ud;
    if (world->unreadable && world->faults[0].fired) {
        return error_set(err, STATUS_INTERNAL, "unreadable");
    }
    world->state.place = world->row;
    world->state.should_run = world->request.should_run;
    world->state.boot_starts = world->boot_starts;
    world->state.activity = world->runs ? ACTIVITY_RUNNING : ACTIVITY_STOPPED;
    if (world->request.fenced && world->row == PLACE_SOURCE) {
        world->state.activity = ACTIVITY_FENCED;
    }
    return STATUS_OK;
}

static void apply(struct world *world, enum relocation_phase phase)
{
    assert_true(world->row != PLACE_DELETED || phase == RELOCATION_DISCARD);
    assert_true(world->row == PLACE_SOURCE || phase > RELOCATION_SWITCH);
    switch (phase) {
    case RELOCATION_CHOOSE:
        world->state.no_target = world->no_target;
        break;
    case RELOCATION_LIVE:
        assert_true(world->runs);
        world->row = PLACE_TARGET;
        break;
    case RELOCATION_PREPARE:
        world->reserved = true;
        world->complete = false;
        break;
    case RELOCATION_STOP:
        assert_false(world->request.fenced || world->request.method == METHOD_LIVE);
        world->runs = false;
        break;
    case RELOCATION_COPY:
    case RELOCATION_SYNC:
        assert_true(world->reserved);
        world->complete = !world->runs;
        break;
    case RELOCATION_SWITCH:
        assert_true(!world->runs && (world->complete || world->request.method == METHOD_REPLICA));
        world->row = PLACE_TARGET;
        world->reserved = false;
        break;
    case RELOCATION_DISCARD:
        world->reserved = false;
        break;
    case RELOCATION_REVIVE:
    case RELOCATION_START:
    case RELOCATION_RESTART:
        assert_true(!world->runs && world->state.place == world->row);
        assert_false(world->request.fenced && world->row == PLACE_SOURCE);
        world->runs = true;
        world->complete = false;
        break;
    default:
        break;
    }
}

static int run(void *ud, enum relocation_phase phase, struct error *err)
{
    struct world *world = ud;
    struct fault *fault = &world->faults[world->faults[0].fired];
    const size_t used = strlen(world->trace);
    snprintf(world->trace + used, sizeof world->trace - used, "%s ", relocation_phase_name(phase));
    assert_false(world->deposed);
    if (fault->fired || fault->phase != phase) {
        apply(world, phase);
        return STATUS_OK;
    }
    fault->fired = true;
    /* A write that fails has no effect, and the leader's sweep completes a discard. */
    if ((fault->kind == FAIL_AFTER && phase != RELOCATION_PREPARE) || fault->kind == LEADER_AFTER ||
        fault->kind == CANCEL || phase == RELOCATION_DISCARD) {
        apply(world, phase);
    }
    if (fault->kind == CANCEL) {
        world->cancelled = true;
        return STATUS_OK;
    }
    if (fault->kind == LEADER_BEFORE || fault->kind == LEADER_AFTER) {
        world->deposed = true;
        return fault->kind == LEADER_BEFORE ? error_not_leader(err, 2) : error_set(err, STATUS_UNKNOWN, "no answer");
    }
    world->start_failed |= phase == RELOCATION_START || phase == RELOCATION_RESTART;
    world->row = fault->kind == DELETE ? PLACE_DELETED : world->row;
    /* The codes are misleading on purpose. */
    return error_set(err, fault->kind == DELETE ? STATUS_INTERNAL : STATUS_NOT_FOUND, "%s",
                     relocation_phase_name(phase));
}

static bool is_cancelled(void *ud)
{
    return ((const struct world *)ud)->cancelled;
}

static struct world world_of(struct request request, enum relocation_phase phase, enum fault_kind kind)
{
    return (struct world){.request = request,
                          .runs = request.should_run && !request.fenced,
                          .faults = {{phase, kind, false}, {.phase = RELOCATION_END}}};
}

/* Runs the operation under as many leaders as it needs. */
static enum relocation_result relocate(struct world *world, struct error *err)
{
    static const struct relocation_steps steps = {run, observe, is_cancelled};
    enum relocation_result result = RELOCATION_RESUMES;
    do {
        *err = (struct error)ERROR_INIT;
        world->state =
            (struct relocation_state){.method = world->request.method, .starts = true, .revives = world->deposed};
        world->deposed = world->reserved = false;
        assert_int_equal(observe(world, err), STATUS_OK);
        result = relocation_drive(&world->state, &steps, world, err);
        assert_int_equal(result == RELOCATION_RESUMES, world->deposed);
        assert_int_equal(relocation_resumes_after(err), world->deposed);
    } while (result == RELOCATION_RESUMES && world->row != PLACE_DELETED);
    return result;
}

static void check_end(struct world *world)
{
    struct error err;
    const enum relocation_result result = relocate(world, &err);
    if (result == RELOCATION_RESUMES) {
        return; /* the next leader finds no instance to lock */
    }
    assert_int_equal(result == RELOCATION_GONE, world->row == PLACE_DELETED);
    assert_int_equal(result == RELOCATION_FAILED, err.code != STATUS_OK);
    assert_int_equal(world->state.place, world->row);
    assert_false(world->reserved);
    const bool harmless = (!world->faults[0].fired || world->faults[0].kind >= LEADER_BEFORE) &&
                          (!world->faults[1].fired || world->faults[1].kind >= LEADER_BEFORE);
    if (result == RELOCATION_MOVED || harmless) {
        assert_true(result == RELOCATION_MOVED && world->row == PLACE_TARGET);
        assert_int_equal(world->runs, world->request.should_run);
    } else if (result == RELOCATION_FAILED) {
        const bool stranded = world->start_failed || (world->request.fenced && world->row == PLACE_SOURCE);
        assert_true(world->runs == world->request.should_run || (stranded && !world->runs));
        assert_true(err.code == STATUS_CANCELLED || strcmp(err.text, relocation_phase_name(world->state.failed)) == 0);
    }
}

static void every_pair_of_faults_ends_safely(void **state)
{
    enum { FAULTS = (RELOCATION_END + 1) * FAULT_KINDS };
    bool injected[FAULTS] = {false};
    for (size_t i = 0; i < countof(requests); i++) {
        for (unsigned pair = 0; pair < FAULTS * FAULTS; pair++) {
            const unsigned first = pair / FAULTS, second = pair % FAULTS;
            struct world world = world_of(requests[i], first / FAULT_KINDS, first % FAULT_KINDS);
            world.faults[1] = (struct fault){second / FAULT_KINDS, second % FAULT_KINDS, false};
            check_end(&world);
            injected[first] |= world.faults[0].fired;
            injected[second] |= world.faults[1].fired;
        }
    }
    for (unsigned fault = 0; fault < RELOCATION_END * FAULT_KINDS; fault++) {
        assert_true(injected[fault]);
    }
}

static void expect(struct world world, enum relocation_result result, const char *trace)
{
    struct error err;
    assert_int_equal(relocate(&world, &err), result);
    assert_string_equal(world.trace, trace);
}

static const struct request cold = {METHOD_COLD, true, false}, machine = {METHOD_LIVE_OR_COLD, true, false};

static void cancellation_counts_until_the_switch(void **state)
{
    expect(world_of(cold, RELOCATION_COPY, CANCEL), RELOCATION_FAILED, "choose prepare copy discard ");
    expect(world_of(cold, RELOCATION_STOP, CANCEL), RELOCATION_FAILED, "choose prepare copy stop discard restart ");
    expect(world_of(cold, RELOCATION_SYNC, CANCEL), RELOCATION_FAILED,
           "choose prepare copy stop sync discard restart ");
    expect(world_of(cold, RELOCATION_SWITCH, CANCEL), RELOCATION_MOVED,
           "choose prepare copy stop sync switch finish start ");
}

static void instance_runs_during_the_next_leaders_copy(void **state)
{
    expect(world_of(cold, RELOCATION_SYNC, LEADER_AFTER), RELOCATION_MOVED,
           "choose prepare copy stop sync choose revive prepare copy stop sync switch finish start ");
}

static void live_move_falls_back_only_if_allowed(void **state)
{
    expect(world_of(machine, RELOCATION_LIVE, FAIL_BEFORE), RELOCATION_MOVED,
           "choose live prepare copy stop sync switch finish start ");
    expect(world_of(machine, RELOCATION_LIVE, FAIL_AFTER), RELOCATION_MOVED, "choose live finish ");
    expect(world_of((struct request){METHOD_LIVE, true, false}, RELOCATION_LIVE, FAIL_BEFORE), RELOCATION_FAILED,
           "choose live ");
}

static void instance_without_a_target_stays(void **state)
{
    struct world world = world_of(cold, RELOCATION_END, CANCEL);
    world.no_target = true;
    expect(world, RELOCATION_STAYED, "choose ");
}

static void nothing_starts_without_its_row(void **state)
{
    struct world world = world_of(cold, RELOCATION_SWITCH, FAIL_AFTER);
    world.unreadable = true;
    expect(world, RELOCATION_FAILED, "choose prepare copy stop sync switch discard ");
}

static void start_after_a_boot_follows_the_switch(void **state)
{
    struct world world = world_of((struct request){METHOD_LIVE, true, false}, RELOCATION_END, FAIL_BEFORE);
    world.boot_starts = true;
    expect(world, RELOCATION_MOVED, "choose live finish ");
    world.runs = false;
    expect(world, RELOCATION_MOVED, "choose prepare sync switch finish start ");
    world.faults[0].phase = RELOCATION_SYNC;
    expect(world, RELOCATION_FAILED, "choose prepare sync discard ");
    world.faults[0].phase = RELOCATION_FINISH;
    expect(world, RELOCATION_FAILED, "choose prepare sync switch finish restart ");
    world.unreadable = true;
    expect(world, RELOCATION_FAILED, "choose prepare sync switch finish ");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_pair_of_faults_ends_safely),
        cmocka_unit_test(cancellation_counts_until_the_switch),
        cmocka_unit_test(instance_runs_during_the_next_leaders_copy),
        cmocka_unit_test(live_move_falls_back_only_if_allowed),
        cmocka_unit_test(instance_without_a_target_stays),
        cmocka_unit_test(nothing_starts_without_its_row),
        cmocka_unit_test(start_after_a_boot_follows_the_switch),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
