/* The leader's record of containers that stopped from inside. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <string.h>

#include "server/cluster/attach_peers.h"
#include "server/cluster/members.h"
#include "server/cluster/reported.h"
#include "server/core/base/daemon.h"

enum { MANY = 1000, CODE_STOPPED = 102, CODE_RUNNING = 103 };

struct daemon *the_daemon;
static struct peer *peer;
static struct arena arena;

static void report(const char *name, int64_t code, bool halted)
{
    Covey__Internal__V1__InstanceStatus status = COVEY__INTERNAL__V1__INSTANCE_STATUS__INIT;
    status.project = "default";
    status.name = (char *)name;
    status.status_code = code;
    status.halted = halted;
    attach__put_instance(peer, &status);
}

/* A new leader learns of all earlier stops without losing any new one. */
static void none_is_crowded_out(void **state)
{
    struct attach_halted *list = NULL;
    report("runs", CODE_RUNNING, false);
    for (int i = 0; i < MANY; i++) {
        report(arena_printf(&arena, "old%d", i), CODE_STOPPED, true);
    }
    report("runs", CODE_STOPPED, false);
    report("runs", CODE_RUNNING, false);
    report("runs", CODE_STOPPED, true);
    report("asked", CODE_STOPPED, false);
    const size_t count = attach_take_halted(&list, &arena);
    assert_int_equal(count, MANY + 1);
    assert_string_equal(list[0].name, "old0");
    assert_string_equal(list[MANY].name, "runs");
    assert_string_equal(list[MANY].project, "default");
    assert_int_equal(attach_take_halted(&list, &arena), 0);
}

/* No report follows when a stopped instance is deleted. */
static void stopped_instances_take_no_memory(void **state)
{
    struct attach_halted *list = NULL;
    attach__clear_instances(peer);
    peer->told = true;
    for (int i = 0; i < MANY; i++) {
        const char *name = arena_printf(&arena, "job%d", i);
        report(name, CODE_RUNNING, false);
        report(name, CODE_STOPPED, true);
    }
    assert_int_equal(HASH_COUNT(peer->instances), 0);
    assert_int_equal(attach_take_halted(&list, &arena), MANY);
    assert_int_equal(instance_reported_status(peer->id, "default", "job0", NULL), CODE_STOPPED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(none_is_crowded_out),
                                       cmocka_unit_test(stopped_instances_take_no_memory)};
    arena_init(&arena);
    peer = attach__get(7);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    attach__drop(peer);
    arena_clear(&arena);
    return failed;
}
