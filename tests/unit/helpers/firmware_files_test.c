/* The files that an imported machine gets beside its disk. */
#include "server/helpers/archive/foreign/firmware_files.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

static int write_answer(const char *text)
{
    char path[] = "/tmp/covey-firmware-XXXXXX", command[64];
    struct error err = ERROR_INIT;
    assert_non_null(mkdtemp(path));
    const int directory = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    json_t *answer = json_loads(text, 0, NULL);
    assert_non_null(answer);
    const int status = firmware_files__write(answer, directory, &err);
    json_decref(answer);
    close(directory);
    snprintf(command, sizeof command, "rm -r %s", path);
    assert_int_equal(system(command), 0);
    return status;
}

static void invalid_content_is_refused(void **state)
{
    assert_int_equal(write_answer("{}"), STATUS_OK);
    assert_int_equal(write_answer("{\"tpm\": \"a2V5\", \"variables\": \"a2V5\", \"unenforced\": \"\"}"), STATUS_OK);
    assert_int_equal(write_answer("{\"tpm\": \"a2V5!\"}"), STATUS_INVALID_ARGUMENT);
    assert_int_equal(write_answer("{\"variables\": 1}"), STATUS_INVALID_ARGUMENT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(invalid_content_is_refused)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
