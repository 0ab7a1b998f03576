/* The typed progress, error and result of an operation. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "covey/v1/cluster.pb-c.h"
#include "server/core/operations/operations_private.h"
#include "server/core/operations/typed.h"

struct daemon *the_daemon; /* main.c is not linked */

static struct op *running_operation(void)
{
    struct op *op = op__new("00000000-0000-4000-8000-000000000000", NULL, "default");
    op->status = OP_RUNNING;
    op->stale = true; /* emits no events */
    return op;
}

static Covey__V1__Operation render_state(struct op *op)
{
    Covey__V1__Operation shown = COVEY__V1__OPERATION__INIT;
    op__render_state_locked(op, &shown, &op->arena);
    return shown;
}

static void progress_is_the_latest_report(void **state)
{
    struct op *op = running_operation();
    assert_null(render_state(op).progress);
    op_set_progress(op, "download_progress", "rootfs: 25%", 100, 400);
    op_set_metadata(op, "fingerprint", json_string("abc"));
    const Covey__V1__OperationProgress *progress = render_state(op).progress;
    assert_string_equal(progress->stage, "download");
    assert_string_equal(progress->description, "rootfs: 25%");
    assert_int_equal(progress->processed_bytes, 100);
    assert_int_equal(progress->total_bytes, 400);
    op_set_metadata(op, "restore_backup_progress", json_string("unpacking"));
    progress = render_state(op).progress;
    assert_string_equal(progress->stage, "restore_backup");
    assert_int_equal(progress->processed_bytes, 0);
    op_set_metadata(op, "restore_backup_progress", json_string(""));
    assert_null(render_state(op).progress);
    op_set_metadata(op, "stage", json_string("checking"));
    assert_string_equal(render_state(op).progress->stage, "checking");
    op->status = OP_SUCCESS;
    assert_null(render_state(op).progress);
    op__unref(op);
}

static void failure_of_an_earlier_version_has_its_code_and_text(void **state)
{
    struct op *op = running_operation();
    op->status = OP_FAILURE;
    op->err = xstrdup("Image not found");
    op->err_code = STATUS_NOT_FOUND;
    const Covey__V1__Operation shown = render_state(op);
    assert_true(shown.done);
    assert_int_equal(shown.error->code, STATUS_NOT_FOUND);
    assert_string_equal(shown.error->message, "Image not found");
    op->err_code = STATUS_OK;
    assert_int_equal(render_state(op).error->code, STATUS_INTERNAL);
    op__unref(op);
}

static void result_follows_the_metadata(void **state)
{
    struct arena arena;
    Covey__V1__Operation operation = COVEY__V1__OPERATION__INIT;
    arena_init(&arena);
    operation.metadata = codec_struct_from_json(
        "{\"fingerprint\":\"abc\",\"size\":\"5000000000\",\"key\":\"k\",\"volumes\":[\"v1\",\"v2\"],"
        "\"operation_warnings\":[\"Careful.\"],\"instances\":[{\"name\":\"web\",\"to\":\"node2\"}]}",
        &arena, ERROR_IGNORED);
    operation.status_code = OP_RUNNING;
    op__render_result(&operation, &arena);
    assert_null(operation.result);
    assert_string_equal(operation.warnings[0], "Careful.");
    operation.status_code = OP_FAILURE;
    op__render_result(&operation, &arena);
    const Covey__V1__OperationResult *result = operation.result;
    assert_string_equal(result->image_fingerprint, "abc");
    assert_int_equal(result->image_size, 5000000000);
    assert_string_equal(result->backup_key, "k");
    assert_string_equal(result->volume_backup_keys[1], "v2");
    assert_int_equal(result->_exit_status_case, COVEY__V1__OPERATION_RESULT___EXIT_STATUS__NOT_SET);
    assert_string_equal(result->report->type_url, "type.googleapis.com/covey.v1.MemberStatePlan");
    const Covey__V1__MemberStatePlan *plan = (const Covey__V1__MemberStatePlan *)codec_unpack(
        &covey__v1__member_state_plan__descriptor, result->report->value.data, result->report->value.len, &arena,
        ERROR_IGNORED);
    assert_string_equal(plan->instances[0]->to, "node2");
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(progress_is_the_latest_report),
                                       cmocka_unit_test(failure_of_an_earlier_version_has_its_code_and_text),
                                       cmocka_unit_test(result_follows_the_metadata)};
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
