/* The guest socket, against a fake daemon: LXD's pages and texts, caller identity, per-container connection limits, and
 * events. */
#include "covey/internal/v1/guest.pb-c.h"
#include "world.h"
#include <stdcountof.h>

static atomic_int watched;
static atomic_bool stranger, closed;

static int on_find(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response,
                   struct error *err, void *ud)
{
    Covey__Internal__V1__GuestName *out = arena_alloc(rpc_arena(call), sizeof(*out));
    if (atomic_load(&stranger))
        return error_set(err, STATUS_NOT_FOUND, "pid not in container?");
    covey__internal__v1__guest_name__init(out);
    out->project = "default";
    out->name = "c1";
    *response = &out->base;
    return STATUS_OK;
}

static int on_get(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response,
                  struct error *err, void *ud)
{
    static Covey__Internal__V1__Guest__ConfigEntry keys[2] = {COVEY__INTERNAL__V1__GUEST__CONFIG_ENTRY__INIT,
                                                              COVEY__INTERNAL__V1__GUEST__CONFIG_ENTRY__INIT};
    static Covey__Internal__V1__Guest__ConfigEntry *list[2] = {&keys[0], &keys[1]};
    Covey__Internal__V1__Guest *out = arena_alloc(rpc_arena(call), sizeof(*out));
    world_note(call, request);
    if (atomic_load(&closed))
        return error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
    covey__internal__v1__guest__init(out);
    keys[0].key = "user.a b";
    keys[0].value = "1 %s";
    keys[1].key = "user.meta-data";
    keys[1].value = "x: y\n";
    out->config = list;
    out->n_config = 2;
    out->name = "c1";
    out->instance_id = "id1";
    out->location = "none";
    *response = &out->base;
    return STATUS_OK;
}

static int on_guest_watch(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response,
                          struct error *err, void *ud)
{
    world_note(call, request);
    atomic_fetch_add(&w.watches, 1);
    rpc_call_on_done(call, on_watch_done, NULL);
    keep_watch(call);
    send_event(call, "", "");
    send_event(call, "config", "");
    atomic_fetch_add(&watched, 1);
    return RPC_LATER;
}

static const struct rpc_binding guest_bindings[] = {
    {"FindGuest", on_find}, {"GetGuest", on_get}, {"WatchGuest", on_guest_watch}};

static int setup(void **state)
{
    int rc = world_setup(state);
    rpc_bind("covey.internal.v1.Guests", guest_bindings, countof(guest_bindings), NULL);
    return rc;
}

static int guest_connect(void)
{
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    snprintf(addr.sun_path, sizeof(addr.sun_path), "%s/devlxd/sock", w.dir);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
    return fd;
}

static void expect_page(const char *verb, const char *path, int http, const char *text)
{
    struct buf in = {0};
    int fd = guest_connect();
    char *request = xasprintf("%s %s HTTP/1.1\r\nHost: lxd\r\n\r\n", verb, path);
    client_puts(fd, request);
    struct answer answer = client_read(fd, &in);
    if (answer.code != http || strcmp(answer.body, text) != 0)
        fail_msg("%s %s gave %d %s", verb, path, answer.code, answer.body);
    if (http != 200)
        assert_string_equal(answer_header(&answer, "Content-Type"), "text/plain; charset=utf-8");
    answer_free(&answer);
    buf_free(&in);
    free(request);
    close(fd);
}

static void pages(void **state)
{
    expect_page("GET", "/", 200, "[\"/1.0\"]\n");
    expect_page("GET", "/1.0", 200,
                "{\"state\":\"\",\"api_version\":\"1.0\",\"instance_type\":\"container\",\"location\":\"none\"}\n");
    expect_page("GET", "/1.0/config", 200, "[\"/1.0/config/user.a b\",\"/1.0/config/user.meta-data\"]\n");
    expect_page("GET", "/1.0/config/user.a%20b?x=y", 200, "1 %s");
    expect_page("GET", "/1.0/config/user.c", 404, "not found\n");
    expect_page("GET", "/1.0/config/limits.cpu", 403, "not authorized\n");
    expect_page("GET", "/1.0/devices", 200, "{}\n");
    expect_page("GET", "/1.0/meta-data", 200, "#cloud-config\ninstance-id: id1\nlocal-hostname: c1\nx: y\n");
    expect_page("GET", "/1.0/images/one/export", 403, "not authorized\n");
    static const char *const unknown[] = {"/1.0/", "/1.1", "/1.0/config/", "/1.0/config/a/b", "//1.0", "/1.0/profiles"};
    for (size_t i = 0; i < countof(unknown); i++)
        expect_page("GET", unknown[i], 404, "404 page not found\n");
}

static void closed_doors(void **state)
{
    atomic_store(&closed, true);
    expect_page("GET", "/1.0", 403, "not authorized\n");
    expect_page("GET", "/1.0/events", 403, "not authorized\n");
    atomic_store(&closed, false);
    atomic_store(&stranger, true);
    expect_page("GET", "/", 500, "pid not in container?\n");
    atomic_store(&stranger, false);
}

/* With more active connections than a container may have, the oldest is closed and the newest is served. */
static void connection_limit(void **state)
{
    int fds[GATEWAY_GUESTS_OF_ONE_MAX + 5];
    size_t count = countof(fds);
    int before = atomic_load(&watched);
    for (size_t i = 0; i < count; i++) {
        fds[i] = guest_connect();
        client_puts(fds[i], "GET /1.0/events HTTP/1.1\r\nHost: lxd\r\n\r\n");
        WAIT_FOR(atomic_load(&watched) == before + (int)i + 1);
    }
    struct buf in = {0};
    while (client_more(fds[0], &in)) /* ends */
        ;
    buf_free(&in);
    expect_page("GET", "/", 200, "[\"/1.0\"]\n");
    for (size_t i = 0; i < count; i++)
        close(fds[i]);
    WAIT_FOR(atomic_load(&w.watches) == 0);
}

static void events(void **state)
{
    struct buf in = {0};
    int fd = guest_connect();
    client_puts(fd, "GET /1.0/events?type=config HTTP/1.1\r\nHost: lxd\r\n\r\n");
    while (in.len == 0 || strstr(in.data, "\"type\":\"config\"") == NULL)
        assert_true(client_more(fd, &in));
    assert_null(strstr(in.data, "chunked"));
    assert_non_null(strstr(world_seen(), "\"type\":\"config\""));
    size_t before = in.len;
    send_event(atomic_load(&w.watch), "device", "");
    while (in.len == before || in.data[in.len - 1] != '\n')
        assert_true(client_more(fd, &in));
    assert_non_null(strstr(in.data + before, "{\"type\":\"device\""));
    buf_free(&in);
    close(fd);
    WAIT_FOR(atomic_load(&w.watches) == 0); /* the daemon notices that the client left */
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(pages), cmocka_unit_test(closed_doors),
                                       cmocka_unit_test(connection_limit), cmocka_unit_test(events)};
    return cmocka_run_group_tests(tests, setup, world_teardown);
}
