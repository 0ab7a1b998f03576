/* A multipart body with two files, split into pieces in every way. */
#include "server/helpers/download/download.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

struct got {
    struct buf part[2];
};

static int collect_part(void *ud, unsigned part, const void *data, size_t len, struct error *err)
{
    struct got *got = ud;
    buf_add(&got->part[part], data, len);
    return STATUS_OK;
}

static const char type[] = "multipart/form-data; boundary=xyz";
static const char body[] = "--xyz\r\nContent-Disposition: form-data; name=\"metadata\"\r\n\r\none\r\n--xy is no end\r\n"
                           "--xyz\r\nContent-Disposition: form-data; name=\"rootfs\"\r\n\r\n\r\n\r\ntwo\r\n--xyz--\r\n";

static void test_pieces(void **state)
{
    for (size_t size = 1; size < sizeof body; size++) {
        struct got got = {0};
        struct error err = ERROR_INIT;
        unsigned parts = 0;
        struct form *form = form_begin(type, collect_part, &got);
        assert_non_null(form);
        for (size_t at = 0; at < sizeof body - 1; at += size) {
            size_t len = sizeof body - 1 - at < size ? sizeof body - 1 - at : size;
            assert_int_equal(form_add(form, body + at, len, &err), STATUS_OK);
        }
        assert_int_equal(form_end(form, &parts, &err), STATUS_OK);
        assert_int_equal(parts, 2);
        assert_string_equal(got.part[0].data, "one\r\n--xy is no end");
        assert_string_equal(got.part[1].data, "\r\n\r\ntwo");
        buf_free(&got.part[0]);
        buf_free(&got.part[1]);
    }
}

static void test_broken(void **state)
{
    static const char three[] =
        "--xyz\r\na: b\r\n\r\n1\r\n--xyz\r\na: b\r\n\r\n2\r\n--xyz\r\na: b\r\n\r\n3\r\n--xyz--\r\n";
    struct got got = {0};
    struct error err = ERROR_INIT;
    unsigned parts = 0;
    struct form *form = form_begin(type, collect_part, &got);
    assert_int_equal(form_add(form, body, sizeof body - 12, &err), STATUS_OK);
    assert_int_equal(form_end(form, &parts, &err), STATUS_DATA_LOSS);
    form = form_begin("multipart/form-data; boundary=\"xyz\"", collect_part, &got);
    assert_int_equal(form_add(form, three, sizeof three - 1, &err), STATUS_INVALID_ARGUMENT);
    form_end(form, &parts, ERROR_IGNORED);
    assert_null(form_begin("application/octet-stream", collect_part, &got));
    assert_null(form_begin("multipart/form-data", collect_part, &got));
    buf_free(&got.part[0]);
    buf_free(&got.part[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_pieces), cmocka_unit_test(test_broken)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
