/* Forwarding between two servers of one process: the local one passes on to the TLS one, as a member. */
#include "world.h"

static struct rpc_channel *as_member;

static int setup(void **state)
{
    if (world_setup(state) != 0)
        return -1;
    as_member = world_tls(&w.member_id);
    return 0;
}

static int teardown(void **state)
{
    rpc_channel_unref(as_member);
    return world_teardown(state);
}

static int reset(void **state)
{
    atomic_store(&w.route_to, NULL);
    atomic_store(&connect_to, NULL);
    atomic_store(&w.always_forward, false);
    atomic_store(&w.route_calls, 0);
    atomic_store(&w.not_leader_left, 0);
    atomic_store(&w.creates, 0);
    atomic_store(&w.here, false);
    return 0;
}

static void unary_goes_with_its_caller(void **state)
{
    struct error err = ERROR_INIT;
    const char *const metadata[] = {"x-note", "kept", "covey-caller-protocol", "unix", "covey-caller-user", "alice", NULL};
    struct rpc_options options = {.metadata = metadata};
    char description[64];
    atomic_store(&w.route_to, as_member);
    OK(get(w.to_local, "x", &options, description, &err));
    assert_string_equal(description, "kept");
    assert_int_equal(w.seen.class, CALLER_LOCAL_ADMIN);
    assert_string_equal(w.seen.username, "alice");
    assert_int_equal(atomic_load(&w.route_calls), 2); /* here and there */
    assert_int_equal(get(w.to_local, "missing", NULL, NULL, &err), STATUS_NOT_FOUND);
    assert_string_equal(err.text, "Profile not found: \xc3\xa4 100%");
    assert_int_equal(err.retry_ms, 70);
    options = (struct rpc_options){.request_id = "5a7e2b1c-3d4e-4f60-8a9b-0c1d2e3f4a5b"};
    OK(create(w.to_local, &options, &err));
    assert_string_equal(w.seen_id, options.request_id);
}

static void restricted_client_stays_restricted(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *client = world_tls(&w.client_id);
    atomic_store(&w.route_to, as_member);
    OK(get(client, "x", NULL, NULL, &err));
    assert_int_equal(w.seen.class, CALLER_CLIENT);
    assert_true(w.seen.restricted);
    assert_string_equal(w.seen.fingerprint, w.client_id.fingerprint);
    assert_string_equal(w.seen.protocol, "tls");
    assert_memory_equal(w.seen.address, "127.0.0.1:", 10);
    rpc_channel_unref(client);
}

static void cancel_and_deadline_travel(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_options options = {.timeout_ms = ARRIVAL_MS};
    int before = atomic_load(&w.cancelled_seen);
    atomic_store(&w.route_to, as_member);
    assert_int_equal(get(w.to_local, "wait", &options, NULL, &err), STATUS_DEADLINE_EXCEEDED);
    WAIT_FOR(atomic_load(&w.cancelled_seen) == before + 1);
}

static void loops_are_refused(void **state)
{
    struct error err = ERROR_INIT;
    atomic_store(&w.route_to, as_member);
    atomic_store(&w.always_forward, true);
    assert_int_equal(get(w.to_local, "x", NULL, NULL, &err), STATUS_UNAVAILABLE);
    assert_non_null(strstr(err.text, "forwarded 3 times"));
    assert_int_equal(atomic_load(&w.route_calls), 4);
}

static void not_leader_is_asked_again(void **state)
{
    struct error err = ERROR_INIT;
    atomic_store(&w.not_leader_left, 3);
    OK(create(w.to_local, NULL, &err)); /* a handler of this member */
    assert_int_equal(atomic_load(&w.creates), 4);
    assert_int_equal(atomic_load(&w.route_calls), 4);
    assert_string_equal(w.first_id, w.seen_id); /* one request, one id */
    reset(NULL);
    atomic_store(&w.route_to, as_member); /* and of another */
    atomic_store(&w.not_leader_left, 3);
    OK(create(w.to_local, NULL, &err));
    assert_int_equal(atomic_load(&w.creates), 4);
    assert_string_equal(w.first_id, w.seen_id);
    reset(NULL);
    atomic_store(&w.not_leader_left, 1 << 20);
    struct rpc_options options = {.timeout_ms = 300};
    /* The search ends one pause before the deadline, so the caller receives the reason unless it is delayed by more. */
    WAIT_FOR(create(w.to_local, &options, &err) != STATUS_DEADLINE_EXCEEDED);
    assert_int_equal(err.code, STATUS_UNAVAILABLE);
    assert_non_null(strstr(err.text, "no available leader"));
}

static void without_leader_the_search_ends(void **state)
{
    struct error err = ERROR_INIT;
    atomic_store(&w.not_leader_left, 1 << 20);
    int64_t start = time_mono_ms();
    assert_int_equal(create(w.to_local, NULL, &err), STATUS_UNAVAILABLE);
    assert_non_null(strstr(err.text, "no available"));
    assert_non_null(strstr(err.text, "leader"));
    assert_in_range(time_mono_ms() - start, 9000, 15000);
}

static void *point_to_member(void *arg)
{
    WAIT_FOR(atomic_load(&w.route_calls) > 1); /* the first attempt has failed */
    atomic_store(&w.route_to, as_member);
    return NULL;
}

static void broken_connection_is_tried_again(void **state)
{
    struct error err = ERROR_INIT;
    pthread_t thread;
    struct rpc_channel *dead = rpc_channel_tls("127.0.0.1:1", w.server_id.fingerprint, NULL, &w.member_id);
    atomic_store(&w.route_to, dead);
    assert_int_equal(pthread_create(&thread, NULL, point_to_member, NULL), 0);
    OK(create(w.to_local, NULL, &err));
    pthread_join(thread, NULL);
    assert_int_equal(atomic_load(&w.creates), 1);
    assert_true(atomic_load(&w.route_calls) > 2);
    rpc_channel_unref(dead);
    reset(NULL);
    /* what a handler answers is not a broken connection */
    ProtobufCMessage *response;
    struct arena arena;
    arena_init(&arena);
    atomic_store(&w.route_to, as_member);
    assert_int_equal(rpc_unary(w.to_local, "covey.v1.Profiles", "ListProfiles", NULL, &response, &arena, NULL, &err), STATUS_UNAVAILABLE);
    assert_string_equal(err.text, "the answer of a handler");
    assert_int_equal(atomic_load(&w.route_calls), 2);
    arena_clear(&arena);
}

/* ---- many at a time ---- */

enum { MANY = 1000 };
static atomic_int answered, refused;

static void on_created(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    if (status == STATUS_OK)
        atomic_fetch_add(&answered, 1);
    else if (status == STATUS_ALREADY_EXISTS && strcmp(err->text, "Profile \"taken\" exists") == 0)
        atomic_fetch_add(&refused, 1);
}

static atomic_int strange;

static void on_strange(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    atomic_store(&strange, status);
}

/* A denial of the second attempt, as when this member has just been removed, says nothing about the first. */
static void denied_after_an_unknown_outcome(void **state)
{
    const struct method *method = registry_method_by_name("covey.v1.Profiles", "CreateProfile");
    const Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
    const int cases[][3] = { /* the first attempt, the second, and what the caller receives */
        {STATUS_UNKNOWN, STATUS_PERMISSION_DENIED, STATUS_UNKNOWN},
        {STATUS_UNKNOWN, STATUS_UNAUTHENTICATED, STATUS_UNKNOWN},
        {STATUS_UNKNOWN, STATUS_ALREADY_EXISTS, STATUS_ALREADY_EXISTS},
        {STATUS_UNAVAILABLE, STATUS_PERMISSION_DENIED, STATUS_PERMISSION_DENIED},
    };
    atomic_store(&w.route_to, as_member);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        atomic_store(&strange, STATUS_OK);
        atomic_store(&w.keep, 2);
        rpc_unary_async(w.to_local, method, &request.base, &(struct rpc_options){0}, on_strange, NULL);
        for (int attempt = 0; attempt < 2; attempt++) {
            struct rpc_call *kept = NULL;
            struct error err = ERROR_INIT;
            WAIT_FOR(kept != NULL || (kept = atomic_exchange(&w.kept[0], NULL)) != NULL);
            atomic_store(&w.kept_count, 0);
            error_set(&err, (enum status)cases[i][attempt], "attempt %d", attempt);
            err.not_leader = attempt == 0;
            rpc_settle(kept, NULL, cases[i][attempt], &err);
        }
        WAIT_FOR(atomic_load(&strange) != STATUS_OK);
        assert_int_equal(atomic_load(&strange), cases[i][2]);
    }
    atomic_store(&strange, STATUS_OK);
}

/* Every tenth is refused by its handler: each gets its own answer. */
static void create_many(bool together, const char *const *metadata)
{
    const struct method *method = registry_method_by_name("covey.v1.Profiles", "CreateProfile");
    atomic_store(&answered, 0);
    atomic_store(&refused, 0);
    atomic_store(&w.creates, 0);
    for (int i = 0; i < MANY; i++) {
        Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
        char id[37];
        uuid_new(id);
        struct rpc_options options = {.request_id = id, .metadata = metadata};
        request.name = i % 10 == 0 ? "taken" : "new";
        if (!together)
            rpc_unary_async(w.to_local, method, &request.base, &options, on_created, NULL);
        else
            assert_true(rpc_unary_together(w.to_local, method, &request.base, &options, on_created, NULL));
    }
    WAIT_FOR(atomic_load(&answered) + atomic_load(&refused) == MANY);
    assert_int_equal(atomic_load(&refused), MANY / 10);
    assert_int_equal(atomic_load(&w.creates), MANY);
}

static void brief_calls_go_in_bunches(void **state)
{
    atomic_store(&w.route_to, as_member);
    atomic_store(&w.here, true);
    create_many(false, NULL);
    assert_int_equal(w.seen.class, CALLER_LOCAL_ADMIN);
    int routed = atomic_load(&w.route_calls);
    assert_true(routed < 2 * MANY); /* here each, and there none but of the largest bunches */
    atomic_store(&w.here, false); /* there they would take long: each comes back, and goes alone */
    create_many(false, NULL);
    assert_true(atomic_load(&w.route_calls) - routed >= 2 * MANY);
}

/* The gateway speaks for its clients, one by one, and each may do no more than alone. */
static void gateway_calls_go_together(void **state)
{
    const char *const of_client[] = {"covey-caller-protocol", "tls", "covey-caller-fingerprint", w.client_id.fingerprint, NULL};
    const char *const of_stranger[] = {"covey-caller-protocol", "tls", "covey-caller-fingerprint", w.stranger_id.fingerprint, NULL};
    const struct method *method = registry_method_by_name("covey.v1.Profiles", "CreateProfile");
    const struct method *read = registry_method_by_name("covey.v1.Profiles", "GetProfile");
    struct rpc_options options = {.request_id = "5a7e2b1c-3d4e-4f60-8a9b-0c1d2e3f4a5b", .metadata = of_stranger};
    Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
    atomic_store(&w.here, true);
    create_many(true, of_client);
    assert_int_equal(w.seen.class, CALLER_CLIENT);
    assert_string_equal(w.seen.fingerprint, w.client_id.fingerprint);
    assert_true(atomic_load(&w.route_calls) < MANY); /* for bunches only */
    atomic_store(&w.here, false); /* each is sent back, and comes alone */
    create_many(true, of_client);
    atomic_store(&w.route_to, as_member); /* and goes on to another member */
    create_many(true, of_client);
    assert_true(w.seen.restricted);
    atomic_store(&w.here, true);
    assert_true(rpc_unary_together(w.to_local, method, &request.base, &options, on_strange, NULL));
    WAIT_FOR(atomic_load(&strange) == STATUS_PERMISSION_DENIED);
    assert_false(rpc_unary_together(w.to_local, read, &request.base, &options, on_strange, NULL));
}

/* ---- streams ---- */

static void bidi_is_pumped(void **state)
{
    struct error err = ERROR_INIT;
    ProtobufCMessage *message;
    struct arena arena;
    atomic_store(&connect_to, as_member);
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Operations", "Connect", NULL, NULL, &err);
    arena_init(&arena);
    for (int i = 0; i < 100; i++) {
        Covey__V1__StreamFrame frame = COVEY__V1__STREAM_FRAME__INIT;
        char id[16];
        snprintf(id, sizeof(id), "%d", i);
        frame.id = id;
        OK(rpc_send(call, &frame.base, &err));
        if (i % 10 < 5)
            continue; /* several on their way */
        for (int k = i % 10 == 5 ? 6 : 1; k > 0; k--) {
            OK(rpc_recv(call, &message, &arena, &err));
            snprintf(id, sizeof(id), "%d", i - k + 1);
            assert_string_equal(((Covey__V1__StreamFrame *)message)->id, id);
        }
    }
    rpc_half_close(call);
    assert_int_equal(rpc_recv(call, &message, &arena, &err), STATUS_ABORTED);
    assert_string_equal(err.text, "bye");
    rpc_call_unref(call);
    /* cancelled in the middle */
    int before = atomic_load(&w.cancelled_seen);
    call = rpc_open(w.to_local, "covey.v1.Operations", "Connect", NULL, NULL, &err);
    Covey__V1__StreamFrame frame = COVEY__V1__STREAM_FRAME__INIT;
    OK(rpc_send(call, &frame.base, &err));
    OK(rpc_recv(call, &message, &arena, &err));
    rpc_cancel(call);
    rpc_call_unref(call);
    WAIT_FOR(atomic_load(&w.cancelled_seen) == before + 1);
    arena_clear(&arena);
}

static void server_stream_is_pumped_with_back_pressure(void **state)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    ProtobufCMessage *message;
    atomic_store(&connect_to, as_member);
    atomic_store(&w.sent, 0);
    struct rpc_call *call = open_watch(w.to_local, "60000", true, NULL); /* 60 MB, three buffers on the way */
    WAIT_FOR(atomic_load(&w.sent) > RPC_STREAM_QUEUE_BYTES_MAX / 1100);
    long long stuck;
    do {
        stuck = atomic_load(&w.sent);
        usleep(100 * 1000);
    } while (atomic_load(&w.sent) != stuck);
    assert_true(stuck < 40000);
    arena_init(&arena);
    for (int i = 1; i <= 60000; i++) {
        OK(rpc_recv(call, &message, &arena, &err));
        assert_int_equal(((Covey__V1__Event *)message)->number, i);
        arena_clear(&arena);
    }
    assert_int_equal(rpc_recv(call, &message, &arena, &err), STATUS_NOT_FOUND);
    assert_string_equal(err.text, "after 60000 events");
    rpc_call_unref(call);
    arena_clear(&arena);
}

static void client_stream_is_pumped(void **state)
{
    struct error err = ERROR_INIT;
    uint8_t data[1000] = {1};
    ProtobufCMessage *message;
    struct arena arena;
    size_t expected = 0;
    atomic_store(&connect_to, as_member);
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Images", "UploadImage", NULL, NULL, &err);
    for (int i = 0; i < 200; i++) {
        Covey__V1__UploadImageRequest request = COVEY__V1__UPLOAD_IMAGE_REQUEST__INIT;
        request.data.data = data;
        request.data.len = sizeof(data);
        OK(rpc_send(call, &request.base, &err));
        expected += protobuf_c_message_get_packed_size(&request.base);
    }
    rpc_half_close(call);
    arena_init(&arena);
    OK(rpc_recv(call, &message, &arena, &err));
    assert_int_equal(atoi(((Covey__V1__Operation *)message)->id), expected);
    arena_clear(&arena);
    OK(rpc_status(call, &err));
    rpc_call_unref(call);
}

static void send_numbers(struct rpc_call *call, int count)
{
    for (int i = 0; i < count; i++) {
        Covey__V1__WriteInstanceFileRequest request = COVEY__V1__WRITE_INSTANCE_FILE_REQUEST__INIT;
        uint8_t digit = (uint8_t)('0' + i);
        request.name = i == 0 ? "c1" : "";
        request.data = (ProtobufCBinaryData){1, &digit};
        rpc_send(call, &request.base, ERROR_IGNORED); /* the status tells */
    }
}

static int write_numbers(int count, struct error *err)
{
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Instances", "WriteInstanceFile", NULL, NULL, err);
    send_numbers(call, count);
    rpc_half_close(call);
    int rc = rpc_status(call, err);
    rpc_call_unref(call);
    return rc;
}

static void stream_is_routed_by_its_first_message(void **state)
{
    struct error err = ERROR_INIT;
    OK(write_numbers(10, &err)); /* here */
    assert_string_equal(w.routed, "c1");
    assert_int_equal(atomic_load(&w.route_calls), 1);
    atomic_store(&w.route_to, as_member);
    w.routed[0] = '\0';
    OK(write_numbers(10, &err)); /* there */
    assert_string_equal(w.routed, "c1");
    assert_int_equal(atomic_load(&w.route_calls), 3);
    assert_int_equal(write_numbers(0, &err), STATUS_INVALID_ARGUMENT);
    assert_string_equal(err.text, "the stream has no first message");
}

/* Returns the status of a stream with one message. If `by_hand`, it has the header but no half close. */
static int write_single_message(const char *data, bool by_hand, struct error *err)
{
    static const char *const header[] = {"covey-single-message", "1", NULL};
    const struct rpc_options options = {.timeout_ms = 30 * 1000, .metadata = by_hand ? header : NULL};
    Covey__V1__WriteInstanceFileRequest request = COVEY__V1__WRITE_INSTANCE_FILE_REQUEST__INIT;
    request.name = "c1";
    request.data = (ProtobufCBinaryData){strlen(data), (uint8_t *)data};
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Instances", "WriteInstanceFile", by_hand ? NULL : &request.base, &options, err);
    if (by_hand)
        assert_int_equal(rpc_send(call, &request.base, err), STATUS_OK);
    int rc = rpc_status(call, err);
    rpc_call_unref(call);
    return rc;
}

static void single_message_ends_its_stream(void **state)
{
    struct error err = ERROR_INIT;
    atomic_store(&w.files_whole, 0);
    for (int forwarded = 0; forwarded < 2; forwarded++) {
        atomic_store(&w.route_to, forwarded ? as_member : NULL);
        for (int by_hand = 0; by_hand < 2; by_hand++) {
            OK(write_single_message("0123456789", by_hand, &err));
            assert_int_equal(write_single_message("01x", by_hand, &err), STATUS_DATA_LOSS);
            assert_string_equal(err.text, "byte 3 is another one");
        }
    }
    assert_int_equal(atomic_load(&w.files_whole), 4);
    assert_int_equal(atomic_load(&w.route_calls), 4 + 2 * 4);
}

static void stream_goes_on_from_a_descriptor(void **state)
{
    struct error err = ERROR_INIT;
    int ends[2];
    for (int broken = 0; broken < 2; broken++) {
        assert_int_equal(pipe(ends), 0);
        atomic_store(&w.route_to, as_member);
        atomic_store(&w.more, ends[0]);
        atomic_store(&w.files_begun, 0);
        atomic_store(&w.files_whole, 0);
        atomic_store(&w.files_ended, 0);
        struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Instances", "WriteInstanceFile", NULL, NULL, &err);
        send_numbers(call, 1);
        if (!broken)
            rpc_half_close(call);
        WAIT_FOR(atomic_load(&w.files_begun) == 1);
        usleep(100 * 1000); /* the end waits for both */
        assert_int_equal(atomic_load(&w.files_ended), 0);
        assert_int_equal(write(ends[1], "123456789", 9), 9);
        if (broken) {
            rpc_cancel(call);
            usleep(100 * 1000); /* as the gateway does it: only then the pipe ends */
        }
        close(ends[1]);
        assert_int_equal(rpc_status(call, &err), broken ? STATUS_CANCELLED : STATUS_OK);
        rpc_call_unref(call);
        WAIT_FOR(atomic_load(&w.files_ended) == 1);
        assert_int_equal(atomic_load(&w.files_whole), !broken);
    }
}

/* What came of it is no whole: the member at its end would keep half a file. */
static void broken_stream_has_no_end(void **state)
{
    enum { TIMES = 200 };
    struct error err = ERROR_INIT;
    atomic_store(&w.route_to, as_member);
    atomic_store(&w.files_whole, 0);
    atomic_store(&w.files_ended, 0);
    int begun = 0;
    for (int i = 0; i < TIMES; i++) {
        struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Instances", "WriteInstanceFile", NULL, NULL, &err);
        send_numbers(call, 5);
        usleep(2000); /* so that most have arrived */
        rpc_cancel(call);
        rpc_call_unref(call);
    }
    do {
        begun = atomic_load(&w.files_ended);
        usleep(200 * 1000);
    } while (begun != atomic_load(&w.files_ended));
    assert_true(begun > 0);
    assert_int_equal(atomic_load(&w.files_whole), 0);
}

static void stream_to_a_dead_member_fails(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *dead = rpc_channel_tls("127.0.0.1:1", w.server_id.fingerprint, NULL, &w.member_id);
    atomic_store(&connect_to, dead);
    struct rpc_call *call = rpc_open(w.to_local, "covey.v1.Operations", "Connect", NULL, NULL, &err);
    assert_int_equal(rpc_status(call, &err), STATUS_UNAVAILABLE);
    rpc_call_unref(call);
    rpc_channel_unref(dead);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(unary_goes_with_its_caller, reset),
        cmocka_unit_test_setup(restricted_client_stays_restricted, reset),
        cmocka_unit_test_setup(cancel_and_deadline_travel, reset),
        cmocka_unit_test_setup(loops_are_refused, reset),
        cmocka_unit_test_setup(not_leader_is_asked_again, reset),
        cmocka_unit_test_setup(without_leader_the_search_ends, reset),
        cmocka_unit_test_setup(broken_connection_is_tried_again, reset),
        cmocka_unit_test_setup(denied_after_an_unknown_outcome, reset),
        cmocka_unit_test_setup(brief_calls_go_in_bunches, reset),
        cmocka_unit_test_setup(gateway_calls_go_together, reset),
        cmocka_unit_test_setup(bidi_is_pumped, reset),
        cmocka_unit_test_setup(server_stream_is_pumped_with_back_pressure, reset),
        cmocka_unit_test_setup(client_stream_is_pumped, reset),
        cmocka_unit_test_setup(stream_is_routed_by_its_first_message, reset),
        cmocka_unit_test_setup(single_message_ends_its_stream, reset),
        cmocka_unit_test_setup(stream_goes_on_from_a_descriptor, reset),
        cmocka_unit_test_setup(broken_stream_has_no_end, reset),
        cmocka_unit_test_setup(stream_to_a_dead_member_fails, reset),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
