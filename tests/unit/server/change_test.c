/* Changes from call to response, over gRPC on a local socket with a one-voter database: refusals at each step,
 * ordering, repeated request IDs, disconnected callers, and loss of leadership during a write. server/daemon.cmake
 * wraps raft_node_propose so that the test can drop an entry. */
#include "server/core/base/change.h"
#include "server/core/base/state.h"
#include "server/core/operations/operations.h"
#include "server/services/networks/networks.h"
#include "server/services/pools/pools.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* cmocka wants those above first */
#include "covey/v1/network.pb-c.h"
#include "covey/v1/profile.pb-c.h"
#include "covey/v1/storage.pb-c.h"
#include <cmocka.h>

enum { WAIT_MS = 20000, MANY = 200, CALLS = 8 };
enum { ARRIVAL_MS = 3000 }; /* a deadline within which a call reaches its handler, also on a busy machine */

static struct daemon member;
struct daemon *the_daemon = &member; /* main.c is not linked */

static struct {
    char dir[64], socket[80];
    struct rpc_server *server;
    struct rpc_channel *channel;
    atomic_int writes, thens, detours, returned, answered, disordered;
    atomic_bool hold, lose;
    void *lost;   /* the dropped entry, which the test must free */
    int64_t last; /* row id that `then` saw; it runs on one thread at a time */
} test;

#define WAIT_FOR(cond)                                                                                                 \
    do {                                                                                                               \
        int64_t end_ = time_mono_ms() + WAIT_MS;                                                                       \
        while (!(cond)) {                                                                                              \
            if (time_mono_ms() > end_) {                                                                               \
                fail_msg("timeout waiting for %s", #cond);                                                             \
            }                                                                                                          \
            usleep(1000);                                                                                              \
        }                                                                                                              \
    } while (0)

void __real_raft_node_propose(struct raft_node *node, const void *data, size_t len, void *handle);
void __wrap_raft_node_propose(struct raft_node *node, const void *data, size_t len, void *handle);

void __wrap_raft_node_propose(struct raft_node *node, const void *data, size_t len, void *handle)
{
    if (atomic_exchange(&test.lose, false)) {
        test.lost = handle;
    } else {
        __real_raft_node_propose(node, data, len, handle);
    }
}

/* ---- a resource type ---- */

struct work {
    const char *name;
    bool asked;
};

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct work *work = ud;
    while (atomic_load(&test.hold)) {
        usleep(1000);
    }
    if (strcmp(work->name, "ask") == 0 && !work->asked) {
        return CHANGE_BLOCKS;
    }
    int status = sql_exec(sql, err, "INSERT INTO config (key, value) VALUES (?1, 'v')", "s", work->name);
    if (status == STATUS_OK) {
        atomic_fetch_add(&test.writes, 1);
        buf_printf(result, "%lld", (long long)sql_last_id(sql));
    }
    return status;
}

static int created(struct rpc_call *call, void *ud, const struct db_written *written, ProtobufCMessage **response,
                   struct error *err)
{
    int64_t id = atoll(written->result->data);
    atomic_fetch_add(&test.disordered, id < test.last);
    test.last = id;
    atomic_fetch_add(&test.thens, 1);
    return STATUS_OK;
}

static int create_slowly(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct work *work = ud;
    assert_true(rpc_may_block());
    work->asked = true;
    atomic_fetch_add(&test.detours, 1);
    return daemon_write_call(call, "create", create_write, work, NULL, NULL, err);
}

static int create_profile(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                          struct error *err, void *ud)
{
    static const struct change_kind creation = {
        .step = "create", .write = create_write, .then = created, .detour = create_slowly};
    const Covey__V1__CreateProfileRequest *request = (const Covey__V1__CreateProfileRequest *)message;
    struct work work = {.name = request->name};
    if (str_empty(work.name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "no name");
    }
    return change_start(call, &creation, &work, sizeof work, err);
}

/* ---- others ---- */

static const struct op_kind token_kind = {.type = KIND_CLIENT_TOKEN, .description = "token", .class = OP_TOKEN};

static int no_response(struct rpc_call *call, Covey__V1__Operation *operation, ProtobufCMessage **response)
{
    assert_string_equal(operation->description, token_kind.description);
    return STATUS_OK;
}

static int issue_token(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                       struct error *err, void *ud)
{
    const struct op_spec spec = {.kind = &token_kind};
    const int status = op_start(call, &spec, no_response, err);
    atomic_fetch_add(&test.returned, 1);
    return status;
}

/* A request that fails the checks before its operation. With the name "closed", the database is unavailable then. */
static int refuse_operation(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                            struct error *err, void *ud)
{
    const struct op_spec spec = {.kind = &token_kind};
    const int checks = error_set(err, STATUS_NOT_FOUND, "Instance not found");
    if (str_eq(codec_get_string(message, "name"), "closed")) {
        state_close_database(&member);
    }
    return op_create_checked(call, &spec, checks, &(Covey__V1__Operation *){NULL}, err);
}

static int delete_pool(struct rpc_call *call, const Covey__V1__DeleteStoragePoolRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    const int status = pool_delete(call, request, response, err, ud);
    atomic_fetch_add(&test.returned, 1);
    return status;
}

static int update_network(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                          struct error *err, void *ud)
{
    const int status =
        network_update(call, (const Covey__V1__UpdateNetworkRequest *)message, (Covey__V1__Empty **)response, err, ud);
    atomic_fetch_add(&test.returned, 1);
    return status;
}

/* ---- fixtures ---- */

static bool here_now(void *ud, struct rpc_call *call, const ProtobufCMessage *request)
{
    return daemon_leads(&member);
}

static int route(void *ud, struct rpc_call *call, const ProtobufCMessage *request, unsigned attempt,
                 const struct error *last, struct rpc_channel **channel, struct error *err)
{
    WAIT_FOR(daemon_leads(&member));
    return STATUS_OK;
}

static void database_open(void)
{
    struct error err = ERROR_INIT;
    if (state_open_database(&member, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
    WAIT_FOR(daemon_leads(&member));
}

static int setup(void **state)
{
    static const struct rpc_binding bindings[] = {{"CreateProfile", create_profile, .brief = true},
                                                  {"RenameProfile", issue_token},
                                                  {"DeleteProfile", refuse_operation}};
    static const struct rpc_binding pools[] = {RPC_METHOD(Api_StoragePools, DeleteStoragePool, delete_pool)};
    static const struct rpc_binding networks[] = {{"UpdateNetwork", update_network}};
    static const struct rpc_policy policy = {.route = route, .here_now = here_now};
    struct error err = ERROR_INIT;
    log_init("test", LOG_LEVEL_WARN);
    strcpy(test.dir, "/tmp/covey-change-XXXXXX");
    assert_non_null(mkdtemp(test.dir));
    snprintf(test.socket, sizeof test.socket, "%s/socket", test.dir);
    member.dir = test.dir;
    char *database = xasprintf("%s/database", test.dir);
    assert_int_equal(dir_make(database, 0700, &err), STATUS_OK);
    assert_int_equal(db_bootstrap(database, 1, &err), STATUS_OK);
    assert_int_equal(local_db_open(database, &member.local, &err), STATUS_OK);
    free(database);
    state_set_identity(&member, 1, false, "");
    database_open();
    registry_init();
    rpc_init();
    rpc_set_policy(&policy);
    operations_init(&member);
    operations_lead(true);
    rpc_bind("covey.v1.Profiles", bindings, 3, NULL);
    rpc_bind("covey.v1.StoragePools", pools, 1, NULL);
    rpc_bind("covey.v1.Networks", networks, 1, NULL);
    test.server = rpc_server_listen_unix(test.socket, -1, &err);
    assert_non_null(test.server);
    test.channel = rpc_channel_unix(test.socket);
    return 0;
}

static int teardown(void **state)
{
    rpc_channel_unref(test.channel);
    rpc_server_destroy(test.server, 1000);
    state_close_database(&member);
    local_db_close(member.local);
    rpc_shutdown();
    return dir_remove_all(test.dir, ERROR_IGNORED);
}

static int create(const char *name, const char *request_id, int64_t timeout_ms, struct error *err)
{
    Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
    ProtobufCMessage *response;
    struct arena arena;
    struct rpc_options options = {.request_id = request_id, .timeout_ms = timeout_ms};
    arena_init(&arena);
    request.name = (char *)name;
    *err = (struct error)ERROR_INIT;
    int status =
        rpc_unary(test.channel, "covey.v1.Profiles", "CreateProfile", &request.base, &response, &arena, &options, err);
    arena_clear(&arena);
    return status;
}

static int count_rows(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err, "SELECT count(*) FROM config", "");
}

static int64_t rows(void)
{
    int64_t count = -1;
    assert_int_equal(daemon_read(&member, DB_LINEARIZABLE, count_rows, &count, NULL, ERROR_IGNORED), STATUS_OK);
    return count;
}

/* ---- tests ---- */

static void refusals(void **state)
{
    struct error err;
    int64_t before = rows();
    assert_int_equal(create("", NULL, 0, &err), STATUS_INVALID_ARGUMENT); /* by the handler */
    assert_string_equal(err.text, "no name");
    assert_int_equal(create("twice", NULL, 0, &err), STATUS_OK);
    int thens = atomic_load(&test.thens);
    assert_int_equal(create("twice", NULL, 0, &err), STATUS_ALREADY_EXISTS); /* by the transaction */
    assert_int_equal(atomic_load(&test.thens), thens);
    assert_int_equal(rows(), before + 1);
}

static void request_repeated(void **state)
{
    struct error err;
    char id[37];
    uuid_new(id);
    int writes = atomic_load(&test.writes), thens = atomic_load(&test.thens);
    assert_int_equal(create("once", id, 0, &err), STATUS_OK);
    assert_int_equal(create("once", id, 0, &err), STATUS_OK);
    assert_int_equal(atomic_load(&test.writes), writes + 1);
    assert_int_equal(atomic_load(&test.thens),
                     thens + 2); /* the first answer may have been lost together with its event */
}

static void detour(void **state)
{
    struct error err;
    int64_t before = rows();
    assert_int_equal(create("ask", NULL, 0, &err), STATUS_OK);
    assert_int_equal(atomic_load(&test.detours), 1);
    assert_int_equal(rows(), before + 1);
}

static void caller_gone(void **state)
{
    struct error err;
    int thens = atomic_load(&test.thens);
    atomic_store(&test.hold, true);
    assert_int_equal(create("left", NULL, ARRIVAL_MS, &err), STATUS_DEADLINE_EXCEEDED);
    assert_int_equal(atomic_load(&test.thens), thens);
    atomic_store(&test.hold, false);
    WAIT_FOR(atomic_load(&test.thens) == thens + 1); /* the committed change is still propagated */
}

static void on_answer(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    atomic_fetch_add(&test.answered, status == STATUS_OK);
}

static void many_in_order(void **state)
{
    const struct method *method = registry_method_by_name("covey.v1.Profiles", "CreateProfile");
    int64_t before = rows();
    atomic_store(&test.answered, 0);
    for (int i = 0; i < MANY; i++) {
        Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
        struct rpc_options options = {0};
        char name[16];
        snprintf(name, sizeof name, "many%d", i);
        request.name = name;
        rpc_unary_async(test.channel, method, &request.base, &options, on_answer, NULL);
    }
    WAIT_FOR(atomic_load(&test.answered) == MANY);
    assert_int_equal(rows(), before + MANY);
    assert_int_equal(atomic_load(&test.disordered), 0);
}

static void on_any_answer(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    atomic_fetch_add(&test.answered, 1);
}

static int fill(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    static const char *const rows[] = {
        "INSERT INTO nodes (id, name, address, schema, api_extensions, arch) VALUES (1, 'n1', 'a', 1, 1, 1)",
        "INSERT INTO networks (id, name, state, project_id) VALUES (1, 'net', 1, 1)",
        "INSERT INTO networks_nodes (network_id, node_id, state) VALUES (1, 1, 1)"};
    int status = STATUS_OK;
    for (size_t i = 0; i < countof(rows) && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, rows[i], "");
    }
    return status;
}

/* A handler that needs only the database returns before the write happens. */
static void waiting_takes_no_thread(void **state)
{
    Covey__V1__DeleteStoragePoolRequest pool = COVEY__V1__DELETE_STORAGE_POOL_REQUEST__INIT;
    Covey__V1__UpdateNetworkRequest network = COVEY__V1__UPDATE_NETWORK_REQUEST__INIT;
    Covey__V1__RenameProfileRequest token = COVEY__V1__RENAME_PROFILE_REQUEST__INIT;
    Google__Protobuf__FieldMask mask = GOOGLE__PROTOBUF__FIELD_MASK__INIT;
    Covey__V1__CreateProfileRequest first = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
    const ProtobufCMessage *requests[] = {&pool.base, &network.base, &token.base};
    const char *const methods[][2] = {{"covey.v1.StoragePools", "DeleteStoragePool"},
                                      {"covey.v1.Networks", "UpdateNetwork"},
                                      {"covey.v1.Profiles", "RenameProfile"}};
    const struct rpc_options options = {.timeout_ms = WAIT_MS};
    struct error err = ERROR_INIT;
    char *paths[] = {(char *)"description"};
    assert_int_equal(daemon_write(&member, NULL, fill, NULL, NULL, NULL, NULL, &err), STATUS_OK);
    pool.name = (char *)"none";
    network.name = (char *)"net";
    network.description = (char *)"new";
    mask.paths = paths;
    mask.n_paths = 1;
    network.update_mask = &mask;
    first.name = (char *)"first";
    for (size_t i = 0; i < countof(requests); i++) {
        atomic_store(&test.answered, 0);
        atomic_store(&test.returned, 0);
        atomic_store(&test.hold, true);
        rpc_unary_async(test.channel, registry_method_by_name("covey.v1.Profiles", "CreateProfile"), &first.base,
                        &options, on_any_answer, NULL);
        for (int k = 0; k < CALLS; k++) {
            rpc_unary_async(test.channel, registry_method_by_name(methods[i][0], methods[i][1]), requests[i], &options,
                            on_any_answer, NULL);
        }
        WAIT_FOR(atomic_load(&test.returned) == CALLS);
        assert_int_equal(atomic_load(&test.answered), 0);
        atomic_store(&test.hold, false);
        WAIT_FOR(atomic_load(&test.answered) == CALLS + 1);
    }
}

static void *reopen(void *ud)
{
    WAIT_FOR(!atomic_load(&test.lose)); /* the entry is lost, its caller waits */
    state_close_database(&member);
    database_open();
    return NULL;
}

static void leader_lost(void **state)
{
    struct error err;
    pthread_t thread;
    int64_t before = rows();
    int thens = atomic_load(&test.thens);
    atomic_store(&test.lose, true);
    assert_int_equal(pthread_create(&thread, NULL, reopen, NULL), 0);
    assert_int_equal(create("survivor", NULL, 0, &err), STATUS_OK); /* delayed, but not failed */
    pthread_join(thread, NULL);
    assert_int_equal(rows(), before + 1);
    assert_int_equal(atomic_load(&test.thens), thens + 1);
    free(test.lost);
}

/* The checks of a repeated request may fail because its first attempt succeeded. Only the database can tell. */
static void refusal_needs_the_database(void **state)
{
    const struct {
        const char *name;
        int status;
    } cases[] = {{"open", STATUS_NOT_FOUND}, {"closed", STATUS_UNAVAILABLE}};
    for (size_t i = 0; i < countof(cases); i++) {
        Covey__V1__DeleteProfileRequest request = COVEY__V1__DELETE_PROFILE_REQUEST__INIT;
        ProtobufCMessage *response;
        struct arena arena;
        arena_init(&arena);
        request.name = (char *)cases[i].name;
        const int status = rpc_unary(test.channel, "covey.v1.Profiles", "DeleteProfile", &request.base, &response,
                                     &arena, NULL, ERROR_IGNORED);
        arena_clear(&arena);
        assert_int_equal(status, cases[i].status);
    }
    database_open();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(refusals),      cmocka_unit_test(request_repeated),
        cmocka_unit_test(detour),        cmocka_unit_test(caller_gone),
        cmocka_unit_test(many_in_order), cmocka_unit_test(waiting_takes_no_thread),
        cmocka_unit_test(leader_lost),   cmocka_unit_test(refusal_needs_the_database),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
