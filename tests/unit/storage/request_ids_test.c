/* Request IDs on SQLite alone, compared with a plain list of commits while batches are rolled back, rows purged and
 * indexes discarded. Also checks the space that an ID takes. */
#include "storage/db_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

#define ok(expr)                                                                                                       \
    do {                                                                                                               \
        if ((expr) != STATUS_OK)                                                                                       \
            fail_msg("%s: %s", #expr, err.text);                                                                       \
    } while (0)

static struct sql *open_with(int steps)
{
    struct error err = ERROR_INIT;
    struct sql *sql;
    ok(sql_open(":memory:", 0, &sql, &err));
    ok(schema_create(sql, &err));
    for (int version = 1; version <= steps; version++) {
        const struct schema_step step = schema_step(version);
        ok(sql__control(sql, SQL_BEGIN_WRITE, &err));
        ok(schema_run(sql, version, step.text, strlen(step.text), 0, &err));
        ok(sql__control(sql, SQL_COMMIT, &err));
    }
    return sql;
}

static void load(struct request_ids *ids, uint64_t revision, int schema)
{
    struct error err = ERROR_INIT;
    while (request_ids_behind(ids, revision))
        ok(request_ids_load(ids, revision, schema, &err));
}

static void control(struct sql *sql, enum sql_control what)
{
    struct error err = ERROR_INIT;
    ok(sql__control(sql, what, &err));
}

static bool found(struct request_ids *ids, int number, struct buf *result)
{
    struct error err = ERROR_INIT;
    char key[64];
    bool known;
    result->len = 0;
    snprintf(key, sizeof key, "%08x-0000-4000-8000-%012x/update", number * 7919, number);
    ok(request_ids_find(ids, key, result, &known, &err));
    return known;
}

static void add(struct request_ids *ids, int number, const char *text)
{
    struct error err = ERROR_INIT;
    char key[64];
    struct buf result = {0};
    snprintf(key, sizeof key, "%08x-0000-4000-8000-%012x/update", number * 7919, number);
    buf_puts(&result, text);
    ok(request_ids_add(ids, key, &result, &err));
    buf_free(&result);
}

enum { IDS = 6000, BATCHES = 4000 };

/* `schema`: with or without the table of batches. */
static void against_a_list(int schema)
{
    struct error err = ERROR_INIT;
    struct sql *sql = open_with(schema);
    struct request_ids ids;
    static int done[IDS], in_batch[IDS]; /* the number of the batch, 0 = none */
    struct buf result = {0};
    uint64_t revision = 1;
    int gone = 0; /* batches up to this one are purged */
    memset(done, 0, sizeof done);
    request_ids_init(&ids, sql);
    srand(1);
    for (int batch = 1; batch <= BATCHES; batch++) {
        char text[16];
        load(&ids, revision, schema);
        control(sql, SQL_BEGIN_WRITE);
        request_ids_begin(&ids);
        memset(in_batch, 0, sizeof in_batch);
        for (int i = rand() % 12; i > 0; i--) {
            int number = rand() % IDS, at = in_batch[number] ? in_batch[number] : done[number];
            bool known = found(&ids, number, &result);
            if (known != (at > gone))
                fail_msg("batch %d: id %d of batch %d is %s", batch, number, at, known ? "known" : "unknown");
            if (known) {
                snprintf(text, sizeof text, "%d", at);
                assert_int_equal(result.len, strlen(text));
                assert_memory_equal(result.data, text, result.len);
                continue;
            }
            snprintf(text, sizeof text, "%d", batch);
            add(&ids, number, text);
            in_batch[number] = batch;
        }
        bool any = ids.batch.len > 0, more = true;
        ok(request_ids_write(&ids, batch, &err));
        int before = any && rand() % 50 == 0 ? batch - rand() % 300 : 0;
        while (before > 0 && more)
            ok(request_ids_purge(&ids, before, &more, &err));
        if (rand() % 4 == 0) { /* not committed; sometimes another leader writes a row meanwhile */
            control(sql, SQL_ROLLBACK);
            if (schema < REQUEST_BATCHES_STEP || rand() % 2)
                continue;
            struct request_ids other;
            request_ids_init(&other, sql);
            load(&other, revision, schema);
            request_ids_begin(&other);
            int number = rand() % IDS;
            if (!found(&other, number, &result)) {
                snprintf(text, sizeof text, "%d", batch);
                add(&other, number, text);
                ok(request_ids_write(&other, batch, &err));
                done[number] = batch;
                revision++;
            }
            request_ids_free(&other);
            continue;
        }
        control(sql, SQL_COMMIT);
        request_ids_committed(&ids, ++revision);
        gone = before - 1 > gone ? before - 1 : gone;
        for (int i = 0; i < IDS; i++)
            done[i] = in_batch[i] ? in_batch[i] : done[i];
        if (rand() % 100 == 0) /* a snapshot or a start */
            request_ids_reset(&ids);
    }
    request_ids_free(&ids);
    buf_free(&result);
    sql_close(sql);
}

static void batches_against_a_list(void **state)
{
    against_a_list(db_schema_version());
}

static void rows_against_a_list(void **state)
{
    against_a_list(REQUEST_BATCHES_STEP - 1);
}

/* Rows and index together, with one key a batch and with many. */
static void bytes_of_an_id(void **state)
{
    static const int sizes[] = {1, 16, 256};
    enum { COUNT = 200000, BYTES_MAX = 100 };
    for (size_t i = 0; i < countof(sizes); i++) {
        struct error err = ERROR_INIT;
        struct sql *sql = open_with(db_schema_version());
        struct request_ids ids, fresh;
        struct buf result = {0};
        int64_t before = 0, after = 0;
        request_ids_init(&ids, sql);
        load(&ids, 1, db_schema_version());
        ok(sql_get_int(sql, &before, &err, "PRAGMA page_count", ""));
        for (int number = 0; number < COUNT;) {
            control(sql, SQL_BEGIN_WRITE);
            request_ids_begin(&ids);
            for (int end = number + sizes[i]; number < end; number++)
                add(&ids, number, "");
            ok(request_ids_write(&ids, time_unix_ns(), &err));
            control(sql, SQL_COMMIT);
            request_ids_committed(&ids, 1);
        }
        ok(sql_get_int(sql, &after, &err, "PRAGMA page_count", ""));
        double rows = (double)(after - before) * 4096 / COUNT, index = (double)ids.size * sizeof *ids.slots / COUNT;
        int64_t begin = time_mono_ms();
        request_ids_init(&fresh, sql);
        load(&fresh, 1, db_schema_version());
        print_message("%d a batch: %.1f bytes of rows, %.1f of index; %d read in %lld ms\n", sizes[i], rows, index,
                      COUNT, (long long)(time_mono_ms() - begin));
        assert_true(rows + index <= BYTES_MAX);
        for (int number = 0; number < COUNT; number += 997)
            assert_true(found(&fresh, number, &result));
        assert_false(found(&fresh, COUNT + 256, &result));
        request_ids_free(&ids);
        request_ids_free(&fresh);
        buf_free(&result);
        sql_close(sql);
    }
}

/* A damaged row is an error, not a reason to do the work again. */
static void damaged_rows(void **state)
{
    static const char *const lists[] = {"x'04'", "x'0400000000616263'", "x'0105000000610102'", "x'01ffffffff61'"};
    for (size_t i = 0; i < countof(lists); i++) {
        struct error err = ERROR_INIT;
        struct sql *sql = open_with(db_schema_version());
        struct request_ids ids;
        char *text = xasprintf("INSERT INTO request_batches (id, done_at, requests) VALUES (1, 1, %s)", lists[i]);
        ok(sql_script(sql, text, &err));
        request_ids_init(&ids, sql);
        assert_int_equal(request_ids_load(&ids, 1, db_schema_version(), &err), STATUS_DATA_LOSS);
        assert_true(request_ids_behind(&ids, 1));
        request_ids_free(&ids);
        free(text);
        sql_close(sql);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(batches_against_a_list),
        cmocka_unit_test(rows_against_a_list),
        cmocka_unit_test(bytes_of_an_id),
        cmocka_unit_test(damaged_rows),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
