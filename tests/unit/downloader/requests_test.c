/* The rules of requests that need no server: retries, signatures and the names of registries. */
#include "server/helpers/download/registry.h"
#include "server/helpers/download/signature.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

static void transfers_outlast_a_minute(void **state)
{
    struct retry retry = {.until_ms = RETRY_TRANSFER_MS};
    int64_t now_ms = 0;
    uint32_t attempts = 0;
    for (int64_t pause_ms; (pause_ms = retry_next_pause_ms(&retry, now_ms, 0, ++attempts * 7919)) != RETRY_NEVER;) {
        assert_in_range(pause_ms, 1, RETRY_PAUSE_MS_MAX);
        now_ms += pause_ms;
    }
    assert_in_range(now_ms, 90000, RETRY_TRANSFER_MS);
    assert_in_range(attempts, 10, 30);
}

static void retry_after_is_never_undercut(void **state)
{
    struct retry retry = {.until_ms = RETRY_TRANSFER_MS};
    assert_int_equal(retry_next_pause_ms(&retry, 0, 30, 0), 30000);
    assert_true(retry_next_pause_ms(&retry, 100000, 30, 0) == RETRY_NEVER);
    assert_true(retry_next_pause_ms(&retry, 0, INT64_MAX, 0) == RETRY_NEVER);
    assert_in_range(retry_next_pause_ms(&retry, 0, INT64_MIN, 0), 1, RETRY_PAUSE_MS_MAX);
}

/* The example of a list in Amazon's documentation. */
static void signs_like_amazon(void **state)
{
    struct arena arena;
    struct signature_request request = {.method = "GET",
                                        .url = "https://examplebucket.s3.amazonaws.com:443/?max-keys=2&prefix=J",
                                        .region = "us-east-1",
                                        .access_key = "example",
                                        .secret_key = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
                                        .now = 1369353600};
    arena_init(&arena);
    const char *authorization = signature_headers(&request, &arena)[3];
    assert_non_null(
        strstr(authorization, "Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"));
    request.url = "https://user:password@examplebucket.s3.amazonaws.com?max-keys=2&prefix=J";
    assert_string_equal(signature_headers(&request, &arena)[3], authorization);
    request.url = "http://[::1]:9000/bucket/a%2Bb";
    assert_string_equal(signature_headers(&request, &arena)[0], "host: [::1]:9000");
    arena_clear(&arena);
}

static void short_names_lead_to_the_api(void **state)
{
    assert_string_equal(registry_api_host("docker.io"), "registry-1.docker.io");
    assert_string_equal(registry_api_host("registry.example:5000"), "registry.example:5000");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(transfers_outlast_a_minute), cmocka_unit_test(retry_after_is_never_undercut),
        cmocka_unit_test(signs_like_amazon), cmocka_unit_test(short_names_lead_to_the_api)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
