/* The migration protocol, with both ends in one process. */
#include "proto/rpc/registry.h"
#include "server/lib/migration/index.h"
#include "server/lib/migration/offer.h"
#include "server/lib/migration/watch.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

/* ---- a connection between the two ends ---- */

static int wire_send(void *ud, const void *data, size_t len, struct error *err)
{
    struct migration_stream *other = ud;
    if (data == NULL) {
        migration_stream_put(other, NULL, 0, false);
        return STATUS_OK;
    }
    size_t half = len / 2; /* messages arrive in parts */
    migration_stream_put(other, data, half, false);
    migration_stream_put(other, (const uint8_t *)data + half, len - half, true);
    return STATUS_OK;
}

static unsigned resumed;

static void wire_resume(void *ud)
{
    resumed++;
}

static void wire_close(void *ud)
{
    migration_stream_lost(ud);
    migration_stream_unref(ud);
}

static const struct migration_carrier wire = {wire_send, wire_resume, wire_close};

struct ends {
    struct migration_stream *a, *b;
};

static struct ends connected(void)
{
    struct ends ends = {migration_stream_new(), migration_stream_new()};
    assert_true(migration_stream_connect(ends.a, &wire, migration_stream_ref(ends.b)));
    assert_true(migration_stream_connect(ends.b, &wire, migration_stream_ref(ends.a)));
    return ends;
}

static void disconnect(struct ends *ends)
{
    migration_stream_close(ends->a);
    migration_stream_close(ends->b);
    migration_stream_unref(ends->a);
    migration_stream_unref(ends->b);
}

/* ---- tests ---- */

static void offers_arrive_whole(void **state)
{
    struct ends ends = connected();
    struct arena arena;
    struct error err = ERROR_INIT;
    struct migration_offer sent = {.xattrs = true, .links = true}, heard;
    Covey__V1__InstanceSnapshot was = COVEY__V1__INSTANCE_SNAPSHOT__INIT;
    Covey__V1__InstanceSnapshot__ConfigEntry colour = COVEY__V1__INSTANCE_SNAPSHOT__CONFIG_ENTRY__INIT;
    Covey__V1__InstanceSnapshot__DevicesEntry root = COVEY__V1__INSTANCE_SNAPSHOT__DEVICES_ENTRY__INIT;
    Covey__V1__Device disk = COVEY__V1__DEVICE__INIT;
    Covey__V1__Device__OptionsEntry pool = COVEY__V1__DEVICE__OPTIONS_ENTRY__INIT;
    Covey__Internal__V1__MigrationSnapshot one = COVEY__INTERNAL__V1__MIGRATION_SNAPSHOT__INIT, *list[] = {&one};
    arena_init(&arena);
    colour.key = "user.colour";
    colour.value = "";
    pool.key = "pool";
    pool.value = "default";
    disk.options = (Covey__V1__Device__OptionsEntry *[]){&pool};
    disk.n_options = 1;
    root.key = "root";
    root.value = &disk;
    was.config = (Covey__V1__InstanceSnapshot__ConfigEntry *[]){&colour};
    was.n_config = 1;
    was.devices = (Covey__V1__InstanceSnapshot__DevicesEntry *[]){&root};
    was.n_devices = 1;
    was.profiles = (char *[]){"default", "other"};
    was.n_profiles = 2;
    was.architecture = "x86_64";
    one.name = "s0";
    one.created_at = 1700000000123456789;
    one.was = &was;
    sent.snapshots = list;
    sent.count = 1;
    sent.ids = json_pack("[{s:b, s:b, s:i, s:i, s:i}]", "Isuid", 1, "Isgid", 0, "Hostid", 100000, "Nsid", 0, "Maprange",
                         65536);
    assert_int_equal(migration_offer_send(ends.a, &sent, &err), STATUS_OK);
    assert_int_equal(migration_offer_receive(ends.b, &arena, &heard, &err), STATUS_OK);
    assert_true(json_equal(heard.ids, sent.ids));
    assert_true(heard.xattrs && heard.links && !heard.refresh);
    assert_int_equal(heard.count, 1);
    const Covey__Internal__V1__MigrationSnapshot *came = heard.snapshots[0];
    assert_string_equal(came->name, "s0");
    assert_true(came->created_at == 1700000000123456789 && came->expires_at == 0);
    assert_string_equal(came->was->config[0]->key, "user.colour");
    assert_string_equal(came->was->config[0]->value, "");
    assert_string_equal(came->was->devices[0]->value->options[0]->value, "default");
    assert_string_equal(came->was->profiles[1], "other");
    assert_string_equal(came->was->architecture, "x86_64");
    json_decref(sent.ids);
    json_decref(heard.ids);
    arena_clear(&arena);
    disconnect(&ends);
}

static void outcomes_tell_the_reason(void **state)
{
    struct ends ends = connected();
    struct error why = ERROR_INIT, err = ERROR_INIT;
    assert_int_equal(migration_outcome_send(ends.a, NULL, &err), STATUS_OK);
    assert_int_equal(migration_outcome_receive(ends.b, &err), STATUS_OK);
    error_set(&why, STATUS_RESOURCE_EXHAUSTED, "No space left");
    assert_int_equal(migration_outcome_send(ends.a, &why, &err), STATUS_OK);
    assert_int_not_equal(migration_outcome_receive(ends.b, &err), STATUS_OK);
    assert_non_null(strstr(err.text, "No space left"));
    disconnect(&ends);
}

/* The end that aborts sends its reason. The peer that waits for files receives it, even though a relaying client does
 * not forward the end of the stream. */
static void who_gives_up_is_heard(void **state)
{
    for (int sends = 0; sends < 2; sends++) {
        struct ends control = connected(), fs = connected();
        struct migration_watch watch = {0};
        struct error why = ERROR_INIT, err = ERROR_INIT;
        const uint8_t *data = NULL;
        size_t len = 0;
        error_set(&why, STATUS_RESOURCE_EXHAUSTED, "No space left");
        assert_int_equal(migration_watch_begin(&watch, control.a, fs.a, sends == 1, &err), STATUS_OK);
        assert_int_equal(migration_outcome_send(control.b, &why, &err), STATUS_OK);
        assert_int_equal(migration_stream_read(fs.a, &data, &len, &err), STATUS_UNAVAILABLE);
        assert_int_equal(migration_watch_end(&watch, STATUS_UNAVAILABLE, &err), STATUS_FAILED_PRECONDITION);
        assert_non_null(strstr(err.text, "No space left"));

        /* On success the sender waits for the receiver's final confirmation. */
        struct ends again = connected();
        err = (struct error)ERROR_INIT;
        assert_int_equal(migration_watch_begin(&watch, again.a, fs.b, sends == 1, &err), STATUS_OK);
        if (sends == 1) {
            assert_int_equal(migration_outcome_send(again.b, NULL, &err), STATUS_OK);
        }
        assert_int_equal(migration_watch_end(&watch, STATUS_OK, &err), STATUS_OK);
        disconnect(&control);
        disconnect(&again);
        disconnect(&fs);
    }
}

/* Unsupported features are sent explicitly, because LXD interprets their absence as an old server's features. */
static void abilities_are_told(void **state)
{
    struct ends ends = connected();
    struct arena arena;
    struct error err = ERROR_INIT;
    struct migration_offer sent = {.disk = true, .index = true}, heard;
    arena_init(&arena);
    assert_int_equal(migration_offer_send(ends.a, &sent, &err), STATUS_OK);
    assert_int_equal(migration_offer_receive(ends.b, &arena, &heard, &err), STATUS_OK);
    assert_true(heard.disk && heard.index && !heard.xattrs && !heard.links);
    json_decref(heard.ids);
    arena_clear(&arena);
    disconnect(&ends);
}

struct telling {
    struct migration_stream *stream;
    struct error err;
};

static void *tell_settings(void *ud)
{
    struct telling *in = ud;
    Covey__Internal__V1__VolumeSettings__ConfigEntry shape = COVEY__INTERNAL__V1__VOLUME_SETTINGS__CONFIG_ENTRY__INIT;
    Covey__Internal__V1__VolumeSettings settings = COVEY__INTERNAL__V1__VOLUME_SETTINGS__INIT;
    Covey__Internal__V1__MigrationSnapshot one = COVEY__INTERNAL__V1__MIGRATION_SNAPSHOT__INIT, *list[] = {&one};
    shape.key = "user.shape";
    shape.value = "round";
    settings.config = (Covey__Internal__V1__VolumeSettings__ConfigEntry *[]){&shape};
    settings.n_config = 1;
    settings.description = "a volume";
    one.name = "s0";
    one.settings = &settings;
    one.expires_at = INT64_C(1800000000123456789);
    json_t *inner = json_pack("{s:[{s:s, s:b}]}", "s0", "path", "rootfs/a", "readonly", 1);
    migration_index_send(in->stream, &settings, list, 1, inner, &in->err);
    json_decref(inner);
    return NULL;
}

static void settings_arrive_and_are_answered(void **state)
{
    struct ends ends = connected();
    struct telling telling = {ends.a, ERROR_INIT};
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__TakenMigration heard = COVEY__INTERNAL__V1__TAKEN_MIGRATION__INIT;
    pthread_t thread;
    arena_init(&arena);
    assert_int_equal(pthread_create(&thread, NULL, tell_settings, &telling), 0);
    json_t *inner = NULL;
    assert_int_equal(migration_index_receive(ends.b, false, &arena, &heard, &inner, &err), STATUS_OK);
    pthread_join(thread, NULL);
    assert_int_equal(telling.err.code, STATUS_OK);
    assert_string_equal(heard.settings->description, "a volume");
    assert_string_equal(heard.settings->config[0]->value, "round");
    assert_int_equal(heard.n_snapshots, 1);
    assert_string_equal(heard.snapshots[0]->name, "s0");
    assert_string_equal(heard.snapshots[0]->settings->config[0]->key, "user.shape");
    assert_int_equal(heard.snapshots[0]->created_at, 0);
    assert_int_equal(heard.snapshots[0]->expires_at, INT64_C(1800000000123456789));
    assert_null(json_object_get(inner, ""));
    assert_int_equal(json_array_size(json_object_get(inner, "s0")), 1);
    json_decref(inner);
    arena_clear(&arena);
    disconnect(&ends);
}

/* Neither malformed data nor another message type is accepted as an offer. */
static void nonsense_is_refused(void **state)
{
    static const char *const texts[] = {"\xff\xff\xff", "", "GET / HTTP/1.1"};
    for (size_t i = 0; i < countof(texts); i++) {
        struct ends ends = connected();
        struct migration_offer heard;
        struct error err = ERROR_INIT;
        struct arena arena;
        arena_init(&arena);
        assert_int_equal(migration_stream_write(ends.a, texts[i], strlen(texts[i]), &err), STATUS_OK);
        assert_int_not_equal(migration_offer_receive(ends.b, &arena, &heard, &err), STATUS_OK);
        arena_clear(&arena);
        disconnect(&ends);
    }
}

static void runs_end_and_go_on(void **state)
{
    struct ends ends = connected();
    struct error err = ERROR_INIT;
    const uint8_t *data = NULL;
    size_t len = 0, total = 0;
    assert_int_equal(migration_stream_write(ends.a, "first", 5, &err), STATUS_OK);
    assert_int_equal(migration_stream_write(ends.a, NULL, 0, &err), STATUS_OK);
    assert_int_equal(migration_stream_write(ends.a, "second", 6, &err), STATUS_OK);
    do {
        assert_int_equal(migration_stream_read(ends.b, &data, &len, &err), STATUS_OK);
        total += len;
    } while (len > 0);
    assert_int_equal(total, 5);
    migration_stream_close(ends.a); /* earlier messages are still delivered */
    assert_int_equal(migration_stream_read(ends.b, &data, &len, &err), STATUS_OK);
    assert_memory_equal(data, "sec", 3);
    assert_int_equal(migration_stream_read(ends.b, &data, &len, &err), STATUS_OK);
    assert_int_not_equal(migration_stream_read(ends.b, &data, &len, &err), STATUS_OK);
    disconnect(&ends);
}

static void a_full_queue_waits(void **state)
{
    struct ends ends = connected();
    struct error err = ERROR_INIT;
    static const uint8_t block[1 << 20];
    const uint8_t *data = NULL;
    size_t len = 0;
    unsigned count = 0;
    while (migration_stream_put(ends.b, block, sizeof block, true)) {
        count++;
    }
    assert_int_equal(count, MIGRATION_QUEUE_BYTES_MAX / sizeof block);
    resumed = 0;
    for (unsigned i = 0; i <= count; i++) {
        assert_int_equal(migration_stream_read(ends.b, &data, &len, &err), STATUS_OK);
    }
    assert_int_equal(resumed, 1);
    disconnect(&ends);
}

static void nobody_comes(void **state)
{
    struct migration_stream *stream = migration_stream_new();
    struct error err = ERROR_INIT;
    assert_int_equal(migration_stream_wait(stream, time_mono_ms() + 1, &err), STATUS_DEADLINE_EXCEEDED);
    migration_stream_close(stream);
    assert_false(migration_stream_connect(stream, &wire, NULL));
    migration_stream_unref(stream);
}

static void urls_are_checked(void **state)
{
    static const char *const urls[] = {"http://127.0.0.1:1/x",
                                       "https://127.0.0.1/x",
                                       "https://:1/x",
                                       "https://a:1",
                                       "https://a:123456789/x",
                                       "https://a:1/x\r\nEvil: yes",
                                       ""};
    for (size_t i = 0; i < countof(urls); i++) {
        struct migration_stream *stream = migration_stream_new();
        struct error err = ERROR_INIT;
        assert_int_equal(migration_dial(stream, urls[i], "s", "", &err), STATUS_INVALID_ARGUMENT);
        migration_stream_unref(stream);
    }
}

int main(void)
{
    registry_init();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(offers_arrive_whole),   cmocka_unit_test(outcomes_tell_the_reason),
        cmocka_unit_test(nonsense_is_refused),   cmocka_unit_test(runs_end_and_go_on),
        cmocka_unit_test(a_full_queue_waits),    cmocka_unit_test(nobody_comes),
        cmocka_unit_test(urls_are_checked),      cmocka_unit_test(abilities_are_told),
        cmocka_unit_test(who_gives_up_is_heard), cmocka_unit_test(settings_arrive_and_are_answered),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
