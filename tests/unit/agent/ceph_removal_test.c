/* Removing an RBD image. A script replaces `rbd`. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four headers above */
#include <cmocka.h>

#include "proto/core/cleanup.h"
#include "server/agent/storage/drivers/ceph.h"
#include <stdlib.h>
#include <string.h>

enum { CALLS_BYTES_MAX = 4096 };

static const char rbd_script[] = "#!/bin/sh\n"
                                 "echo \"$*\" >>\"${0%/*}/calls\"\n"
                                 "case \"$*\" in\n"
                                 "*'info osd/covey-1'*) echo '{\"parent\": {\"image\": \"covey-2\"}}' ;;\n"
                                 "*) echo '{}' ;;\n"
                                 "esac\n";

static void an_origin_without_a_snapshot_name_is_left_alone(void **state)
{
    char directory[] = "/tmp/covey-ceph-XXXXXX";
    assert_non_null(mkdtemp(directory));
    AUTO(free_memory) char *program = xasprintf("%s/rbd", directory);
    AUTO(free_memory) char *log = xasprintf("%s/calls", directory);
    AUTO(free_memory) char *search_path = xasprintf("%s:/usr/bin:/bin", directory);
    AUTO(buf_free) struct buf calls = {0};
    struct ceph_image image = {.cluster = "ceph", .user = "admin", .pool = "osd"};
    assert_int_equal(file_write_atomic(program, rbd_script, strlen(rbd_script), 0700, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(setenv("PATH", search_path, 1), 0);
    ceph__name(&image, "covey-1");

    assert_int_equal(ceph__remove_image(&image, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(file_read(log, CALLS_BYTES_MAX, &calls, ERROR_IGNORED), STATUS_OK);
    assert_non_null(strstr(calls.data, "rm --no-progress osd/covey-1"));
    assert_null(strstr(calls.data, "covey-2"));
    assert_int_equal(dir_remove_all(directory, ERROR_IGNORED), STATUS_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(an_origin_without_a_snapshot_name_is_left_alone)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
