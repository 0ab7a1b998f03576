/* The check that a Ceph cluster answers, with a script in place of `rbd`. It does not need root. */
#include "server/agent/storage/drivers/ceph.h"
#include "server/agent/system/host_context.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
/* clang-format off */
#include <cmocka.h>
/* clang-format on */
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

static struct arena arena;
static char folder[] = "/tmp/covey-ceph-XXXXXX";

/* Returns how often `rbd` has run. */
static size_t runs(void)
{
    struct buf text = {0};
    size_t count = 0;
    file_read(arena_printf(&arena, "%s/runs", folder), 4096, &text, ERROR_IGNORED);
    count = text.len;
    buf_free(&text);
    return count;
}

/* A timeout may take half a minute, so all callers that wait meanwhile share its result. */
static void silence_is_waited_for_once(void **state)
{
    (void)state;
    PoolSpec spec = COVEY__INTERNAL__V1__POOL_SPEC__INIT;
    struct host host = {.state_dir = folder};
    const struct pool pool = {.host = &host, .spec = &spec, .folder = folder};
    spec.name = "remote";
    for (int i = 0; i < 3; i++) {
        struct error err = ERROR_INIT;
        assert_int_not_equal(ceph__present(&pool, &err), STATUS_OK);
        assert_non_null(strstr(err.text, "nobody answers"));
    }
    assert_int_equal(runs(), 1);
}

static int set_up(void **state)
{
    (void)state;
    static const char script[] = "#!/bin/sh\nprintf x >>%s/runs\necho nobody answers >&2\nexit 1\n";
    arena_init(&arena);
    if (mkdtemp(folder) == NULL) {
        return -1;
    }
    const char *program = arena_printf(&arena, "%s/rbd", folder), *text = arena_printf(&arena, script, folder);
    return file_write_atomic(program, text, strlen(text), 0700, ERROR_IGNORED) == STATUS_OK
               ? setenv("PATH", arena_printf(&arena, "%s:/usr/bin:/bin", folder), 1)
               : -1;
}

static int tear_down(void **state)
{
    (void)state;
    int status = dir_remove_all(folder, ERROR_IGNORED);
    arena_clear(&arena);
    return status == STATUS_OK ? 0 : -1;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(silence_is_waited_for_once)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
