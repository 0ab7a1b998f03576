/* Container files: attribute headers in both directions, and directory listings. */
#include "world.h"

#include <stdcountof.h>

#define FILES "/1.0/instances/c1/files?path="

static void headers_reach_the_daemon(void **state)
{
    EXPECT("POST", FILES "/root/f&project=p",
           "X-LXD-uid: 5\r\nX-LXD-gid: -1\r\nX-LXD-mode: 0640\r\nX-LXD-type: file\r\nX-LXD-write: append\r\n", "abcdef",
           200, SYNC_BODY("{}"));
    EXPECT_SEEN("\"name\":\"c1\",\"project\":\"p\",\"path\":\"/root/f\"");
    EXPECT_SEEN("\"type\":\"file\",\"uid\":5");
    EXPECT_SEEN("\"mode\":416");
    assert_null(strstr(world_seen(), "gid\":-1"));
    assert_int_equal(atomic_load(&w.uploaded), 6);
    EXPECT("POST", FILES "/root/f", "X-LXD-mode: 420\r\n", NULL, 200, NULL); /* decimal without a zero */
    EXPECT_SEEN("\"mode\":420");
    assert_int_equal(atomic_load(&w.uploaded), 0);
}

/* Clients of Incus say X-Incus- where LXD's say X-LXD-. */
static void headers_of_incus(void **state)
{
    EXPECT("POST", FILES "/f", "X-Incus-uid: 9\r\nX-Incus-mode: 0600\r\n", "x", 200, SYNC_BODY("{}"));
    EXPECT_SEEN("\"uid\":9");
    EXPECT_SEEN("\"mode\":384");
    const char *const clients[] = {"User-Agent: Incus 6.0.4 (Linux)\r\n", "User-Agent: Go-http-client/1.1\r\n", NULL};
    for (size_t i = 0; i < countof(clients); i++) {
        struct answer answer = ask("GET", FILES "/file", clients[i], NULL);
        assert_string_equal(answer_header(&answer, "X-Incus-type"), "file");
        assert_string_equal(answer_header(&answer, "X-Incus-uid"), "7");
        assert_string_equal(answer_header(&answer, "X-LXD-uid"), "7");
        answer_free(&answer);
    }
}

static void bad_headers_are_named(void **state)
{
    EXPECT("POST", FILES "/f", "X-LXD-mode: 0888\r\n", "x", 400,
           ERROR_BODY(400, "header X-LXD-mode must be an octal number up to 07777"));
    EXPECT("POST", FILES "/f", "X-LXD-uid: root\r\n", "x", 400,
           ERROR_BODY(400, "header X-LXD-uid must be a number up to 4294967294"));
    EXPECT("POST", FILES "/f", "X-LXD-type: \xff\r\n", "x", 400,
           ERROR_BODY(400, "header X-LXD-type is not valid UTF-8"));
}

static void a_file_has_its_attributes(void **state)
{
    struct answer answer = ask("GET", FILES "/file", NULL, NULL);
    assert_int_equal(answer.code, 200);
    assert_string_equal(answer_header(&answer, "X-LXD-type"), "file");
    assert_string_equal(answer_header(&answer, "X-LXD-uid"), "7");
    assert_string_equal(answer_header(&answer, "X-LXD-mode"), "0640");
    assert_string_equal(answer_header(&answer, "X-LXD-modified"), "2023-11-14 22:13:20 +0000 UTC");
    assert_string_equal(answer_header(&answer, "Last-Modified"), "Tue, 14 Nov 2023 22:13:20 GMT");
    assert_string_equal(answer_header(&answer, "Content-Disposition"),
                        "inline;filename=fi_le;filename*=UTF-8''fi%3Ble");
    assert_string_equal(answer.body, "data");
    answer_free(&answer);
}

static void a_folder_is_a_list(void **state)
{
    struct answer answer = ask("GET", FILES "/folder", NULL, NULL);
    assert_int_equal(answer.code, 200);
    assert_string_equal(answer_header(&answer, "X-LXD-type"), "directory");
    assert_string_equal(answer.body, SYNC_BODY("[\"a\",\"b\\\"\"]"));
    answer_free(&answer);
    EXPECT("GET", FILES "/short", NULL, NULL, 500, ERROR_BODY(500, "invalid response from the daemon"));
}

static void a_late_pipe_is_taken(void **state)
{
    struct answer answer = ask("GET", FILES "/late", NULL, NULL);
    assert_int_equal(answer.code, 200);
    assert_string_equal(answer.body, "pipe");
    answer_free(&answer);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(headers_reach_the_daemon), cmocka_unit_test(headers_of_incus),
        cmocka_unit_test(bad_headers_are_named),    cmocka_unit_test(a_file_has_its_attributes),
        cmocka_unit_test(a_folder_is_a_list),       cmocka_unit_test(a_late_pipe_is_taken),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
