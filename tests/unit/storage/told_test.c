/* When a replica receives the events attached to writes, including refused and repeated writes. One member. */
#include "storage/db_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

enum { WAIT_MS = 20000 };

#define ok(expr)                                                                                                       \
    do {                                                                                                               \
        if ((expr) != STATUS_OK)                                                                                       \
            fail_msg("%s: %s", #expr, err.text);                                                                       \
    } while (0)

struct world {
    char dir[32];
    pthread_mutex_t lock;
    struct buf heard; /* in order */
    atomic_bool leads;
};

static void record_callback(struct world *world, const char *text)
{
    pthread_mutex_lock(&world->lock);
    buf_puts(&world->heard, text);
    pthread_mutex_unlock(&world->lock);
}

static void on_leads(void *ud, bool leads, uint64_t term, uint64_t index)
{
    struct world *world = ud;
    atomic_store(&world->leads, leads);
}

static void on_told(void *ud, uint64_t revision, uint32_t place, const void *data, size_t len)
{
    char text[200];
    snprintf(text, sizeof text, "told:%u:%.*s ", place, (int)len, (const char *)data);
    record_callback(ud, text);
}

static void on_settled(void *ud, uint64_t revision)
{
    record_callback(ud, "settled ");
}

static struct db *open_db(struct world *world)
{
    struct error err = ERROR_INIT;
    struct db *db = NULL;
    struct db_config config = {.dir = world->dir,
                               .id = 1,
                               .callbacks = {.ud = world, .leads = on_leads, .told = on_told, .settled = on_settled}};
    ok(db_open(&config, &db, &err));
    db_schema_allow(db, DB_TOLD_SCHEMA);
    int64_t end = time_mono_ms() + WAIT_MS;
    while (!atomic_load(&world->leads) && time_mono_ms() < end) {
        usleep(1000);
    }
    assert_true(atomic_load(&world->leads));
    return db;
}

struct work {
    struct world *world;
    const char *key;
    bool refuse;
};

static void then(void *ud)
{
    record_callback(((struct work *)ud)->world, "then ");
}

static int write_one(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct work *work = ud;
    assert_true(db_writes());
    db_tell(work->key, strlen(work->key));
    db_then(then, work);
    int status = sql_exec(sql, err, "INSERT INTO config (key, value) VALUES (?1, 'v')", "s", work->key);
    return work->refuse ? error_set(err, STATUS_ABORTED, "refused") : status;
}

static void expect_callbacks(struct world *world, const char *expected)
{
    pthread_mutex_lock(&world->lock);
    assert_string_equal(world->heard.data != NULL ? world->heard.data : "", expected);
    world->heard.len = 0;
    buf_puts(&world->heard, "");
    pthread_mutex_unlock(&world->lock);
}

static void clear(struct world *world)
{
    pthread_mutex_lock(&world->lock);
    buf_free(&world->heard);
    pthread_mutex_unlock(&world->lock);
}

static void told(void **state)
{
    struct world world = {.dir = "/tmp/covey-told-XXXXXX", .lock = PTHREAD_MUTEX_INITIALIZER};
    struct error err = ERROR_INIT;
    assert_non_null(mkdtemp(world.dir));
    ok(db_bootstrap(world.dir, 1, &err));
    struct db *db = open_db(&world);
    struct work work = {.world = &world, .key = "first"};
    int64_t end = time_mono_ms() + WAIT_MS; /* the first steps are on their way */
    while (db_write(db, "k0", write_one, &work, NULL, NULL, NULL, &err) != STATUS_OK && time_mono_ms() < end) {
        usleep(1000);
    }
    clear(&world);
    work.key = "new";
    ok(db_write(db, "k1", write_one, &work, NULL, NULL, NULL, &err));
    expect_callbacks(&world, "told:1:new then settled ");
    ok(db_write(db, "k1", write_one, &work, NULL, NULL, NULL, &err));
    pthread_mutex_lock(&world.lock);
    assert_null(strstr(world.heard.data, "told")); /* done before */
    pthread_mutex_unlock(&world.lock);
    clear(&world);
    work = (struct work){.world = &world, .key = "refused", .refuse = true};
    assert_int_equal(db_write(db, NULL, write_one, &work, NULL, NULL, NULL, &err), STATUS_ABORTED);
    pthread_mutex_lock(&world.lock);
    assert_null(world.heard.data != NULL ? strstr(world.heard.data, "told") : NULL);
    pthread_mutex_unlock(&world.lock);
    assert_false(db_writes());
    db_close(db);
    clear(&world);

    atomic_store(&world.leads, false);
    db = open_db(&world); /* replaying the log delivers the events again */
    pthread_mutex_lock(&world.lock);
    assert_non_null(strstr(world.heard.data, "told:1:new "));
    pthread_mutex_unlock(&world.lock);
    db_close(db);
    clear(&world);
    ok(dir_remove_all(world.dir, &err));
}

int main(void)
{
    log_init("told_test", LOG_LEVEL_WARN);
    const struct CMUnitTest tests[] = {cmocka_unit_test(told)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
