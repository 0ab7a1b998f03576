/* How the leader refreshes its view. The controller is compiled into this test with a database of the test's own. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/cluster/cluster.h"
#include "server/cluster/join_view.h"
#include "server/core/base/state.h"
#include "server/core/base/view_roles.h"

struct daemon *the_daemon; /* main.c is not linked */

static Covey__Internal__V1__View next_view = COVEY__INTERNAL__V1__VIEW__INIT;
static bool read_fails, only_pending;
static unsigned database_users, users_at_install, stores;
static int64_t clock_ms = 1;

static int build_next_view(Covey__Internal__V1__View **out, struct error *err)
{
    next_view.term++;
    *out = &next_view;
    return read_fails ? error_set(err, STATUS_INTERNAL, "disk I/O error") : STATUS_OK;
}

#define state_enter_db(err) (database_users++, (void *)&database_users)
#define state_leave_db() (database_users--)
#define daemon_leads(daemon) true
#define daemon_read(daemon, consistency, fn, ud, revision, err) (fn)(NULL, ud, err)
#define view_build(sql, daemon, arena, out, err) build_next_view(out, err)
#define view_roles_read(sql, base, arena, view, position, err) ((void)(base), STATUS_OK)
#define view_install_after(daemon, base, view) (users_at_install = database_users)
#define view_persist(daemon) (stores++)
#define join_view_is_only_pending(base, now) only_pending
#define time_mono_ms() clock_ms
#include "server/cluster/controller.c" /* NOLINT(bugprone-suspicious-include) */

static void database_is_held_until_the_view_is_installed(void **state)
{
    read_fails = false;
    assert_int_not_equal(controller_refresh_view(NULL), 0);
    assert_int_equal(users_at_install, 1);
    assert_int_equal(database_users, 0);
    assert_false(controller.dirty);
}

static void failed_refresh_is_repeated(void **state)
{
    read_fails = true;
    assert_int_equal(controller_refresh_view(NULL), 0);
    assert_true(controller.dirty);
}

static void pending_joins_are_stored_with_the_next_change_or_after_a_time(void **state)
{
    read_fails = false;
    stores = 0;
    only_pending = true;
    controller_refresh_view(NULL);
    controller_refresh_view(NULL);
    assert_int_equal(stores, 0);
    only_pending = false;
    controller_refresh_view(NULL);
    assert_int_equal(stores, 1);

    only_pending = true;
    controller_refresh_view(NULL);
    assert_false(is_store_due());
    clock_ms += PENDING_UNSTORED_MS;
    assert_true(is_store_due());
    controller_refresh_view(NULL);
    assert_int_equal(stores, 2);
    assert_false(is_store_due());
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(database_is_held_until_the_view_is_installed),
                                       cmocka_unit_test(failed_refresh_is_repeated),
                                       cmocka_unit_test(pending_joins_are_stored_with_the_next_change_or_after_a_time)};
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
