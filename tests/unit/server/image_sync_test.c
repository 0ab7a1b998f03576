/* No request to synchronize images is lost. The operation is compiled into this test with a database that has no
 * images, and in which one synchronization is always running. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/services/images/holders.h"

struct daemon *the_daemon; /* main.c is not linked */

static unsigned rounds, created;

static int begin_round(void);

#define daemon_read(daemon, how, read, ud, revision, err) ((void)(read), begin_round())
#define sql_get_int(sql, out, ...) (*(out) = 1, STATUS_OK)
#define op_arena(op) NULL
#define op_create(call, spec, out, err) ((void)(out), create_operation(spec, err))

static int create_operation(const struct op_spec *spec, struct error *err)
{
    const int status = spec->prepare(NULL, NULL, "", err);
    created += status == STATUS_OK;
    return status;
}

#include "server/services/images/copies.c" /* NOLINT(bugprone-suspicious-include) */

static void request_synchronization(void)
{
    struct error err = ERROR_INIT;
    assert_int_equal(synchronize_images(NULL, NULL, NULL, &err, NULL), STATUS_OK);
}

static int begin_round(void)
{
    if (++rounds == 1) {
        request_synchronization();
    }
    return STATUS_OK;
}

static void each_request_is_followed_by_a_round(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(sync_run(NULL, &err), STATUS_OK);
    assert_int_equal(rounds, 2); /* the running operation serves a request that arrives during a round */
    assert_int_equal(created, 0);
    request_synchronization(); /* the last round is over, but the end of the operation is not stored yet */
    assert_int_equal(created, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(each_request_is_followed_by_a_round)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
