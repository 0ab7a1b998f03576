/* An only voter leads as soon as its log is read, which may be before the rest of the daemon has its database: whoever waits for a leader to serve must hear of it
 * again then, because nothing else changes any more. And a closed database leaves no leader behind, whatever its loop said last.
 *
 * db_open and db_close are wrapped (server/daemon.cmake): the one returns only when leadership is known and all is quiet, the other brings a late word. */
#include "server/core/base/state.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

enum { WAIT_MS = 20000, QUIET_MS = 300 };

static struct daemon member;
struct daemon *the_daemon = &member; /* main.c is not linked */

static atomic_int changes, serving; /* calls of the hook; those that found a leader with its database */

static void on_change(bool tables)
{
    atomic_fetch_add(&changes, 1);
    atomic_fetch_add(&serving, daemon_leads(&member));
}

int __real_db_open(const struct db_config *config, struct db **out, struct error *err);
int __wrap_db_open(const struct db_config *config, struct db **out, struct error *err);

static struct db_callbacks callbacks;

int __wrap_db_open(const struct db_config *config, struct db **out, struct error *err)
{
    callbacks = config->callbacks;
    int status = __real_db_open(config, out, err);
    int64_t end = time_mono_ms() + WAIT_MS, quiet_since = time_mono_ms();
    for (int seen = -1; time_mono_ms() < end && (daemon_leader_id(&member) == 0 || time_mono_ms() - quiet_since < QUIET_MS); usleep(1000)) {
        int now = atomic_load(&changes);
        quiet_since = now != seen ? time_mono_ms() : quiet_since;
        seen = now;
    }
    return status;
}

void __real_db_close(struct db *db);
void __wrap_db_close(struct db *db);

/* The loop tells once more that this member leads, while the database is being closed. */
void __wrap_db_close(struct db *db)
{
    struct raft_node_status late = {.leader = true, .leader_id = 1, .term = 2};
    callbacks.status(callbacks.ud, &late);
    __real_db_close(db);
}

static void leader_before_its_database(void **state)
{
    struct error err = ERROR_INIT;
    char dir[] = "/tmp/covey-state-XXXXXX";
    assert_non_null(mkdtemp(dir));
    member.dir = dir;
    char *database = xasprintf("%s/database", dir);
    assert_int_equal(dir_make(database, 0700, &err), STATUS_OK);
    assert_int_equal(db_bootstrap(database, 1, &err), STATUS_OK);
    state_set_identity(&member, 1, false, "");
    state_on_change(on_change);
    assert_int_equal(state_open_database(&member, &err), STATUS_OK);
    assert_true(daemon_leads(&member));
    assert_true(atomic_load(&serving) > 0);
    state_close_database(&member);
    assert_int_equal(daemon_leader_id(&member), 0);
    assert_int_equal(dir_remove_all(dir, &err), STATUS_OK);
    free(database);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(leader_before_its_database)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
