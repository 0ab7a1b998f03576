/* Sends non-blocking calls in batches: from a member to the leader, and from the gateway to its daemon. Calls that
 * arrive together are sent at once; later ones are collected while BATCHES_IN_FLIGHT_MAX batches are in flight. The
 * receiver runs each as a server call without a gRPC call of its own. A call that would need a worker thread is
 * returned, and the sender repeats it separately.
 *
 * Any thread may call in; nothing blocks. If a batch fails, each of its calls fails, and forward.c decides which can be
 * retried. */
#include "covey/internal/v1/bunch.rpc.h"
#include "defer.h"
#include "hold.h"
#include "refusal.h"
#include "rpc_private.h"
#include "turns.h"
#include <grpc/support/alloc.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    BATCHES_IN_FLIGHT_MAX = 4,
    /* Threads that cannot gather calls send one call per batch until this many batches are in flight, */
    BATCHES_OF_SINGLES_MAX = 2,
    FEW_CALLS = 3, /* or while fewer than this many calls are in flight, because waiting would gain nothing. */
    BATCH_CALLS_MAX = 256,
    BATCH_BYTES_MAX = 1 << 20,
};

typedef Covey__Internal__V1__BunchRequest request_t;
typedef Covey__Internal__V1__BunchedCall call_t;
typedef Covey__Internal__V1__BunchResponse response_t;
typedef Covey__Internal__V1__BunchedAnswer answer_t;

static const struct method *run_method, *pass_method;

/* ---- sending side ---- */

struct batch_kind { /* forwarded calls, or the gateway's own calls */
    bool own;
    /* Fills in the call's batch entry, which lives in the arena or as long as the call. */
    int (*describe)(struct batched_call *call, call_t *out, struct arena *arena, struct error *err);
    /* Exactly one of these callbacks ends each call. */
    void (*answered)(struct batched_call *call, const ProtobufCBinaryData *response, const struct error *err,
                     bool answered);
    void (*alone)(struct batched_call *call, struct rpc_channel *channel);
};

struct sent {
    struct rpc_channel *channel;
    size_t taken, count; /* `count` excludes calls that could not be sent */
    struct batched_call *calls[BATCH_CALLS_MAX];
};

static void send_next(struct rpc_channel *channel, size_t back);

static void answer_one(struct batched_call *call, struct rpc_channel *channel, const answer_t *answer)
{
    struct error err = ERROR_INIT;
    if (answer->never)
        atomic_store(&channel->methods_alone[call->method->index], true);
    if (answer->alone) {
        call->kind->alone(call, channel);
        return;
    }
    if (answer->status != STATUS_OK) {
        error_set(&err, (enum status)answer->status, "%s", answer->text);
        err.not_leader = answer->not_leader;
        err.leader = answer->leader;
        err.retry_ms = answer->retry_ms;
        err.cause = (enum error_cause)answer->cause;
        error_field(&err, "%s", answer->field);
        refusal_set_packed(&err, answer->refusal.data, answer->refusal.len);
    }
    call->kind->answered(call, &answer->response, &err, true);
}

static void on_bunch(void *ud, int status, grpc_byte_buffer *buffer, const struct error *err, bool answered)
{
    struct sent *sent = ud;
    struct error local = *err;
    struct arena arena;
    const response_t *response = NULL;

    arena_init(&arena);
    send_next(sent->channel, sent->taken);
    if (buffer != NULL) {
        response = (const response_t *)rpc__unpack(run_method->output, buffer, true, &arena, &local);
        grpc_byte_buffer_destroy(buffer);
        if (response != NULL && response->n_answers != sent->count) {
            response = NULL;
            error_set(&local, STATUS_UNKNOWN, "a batch of %zu calls got a different number of responses", sent->count);
        }
    }
    for (size_t i = 0; i < sent->count; i++) {
        if (i % RPC_HOLD_ANSWERS_MAX == 0 && sent->count - i >= RPC_HOLD_ANSWERS_MIN) {
            rpc_let_answers_go();
            rpc_hold_answers();
        }
        if (response != NULL)
            answer_one(sent->calls[i], sent->channel, response->answers[i]);
        else
            sent->calls[i]->kind->answered(sent->calls[i], NULL, &local, answered);
    }
    rpc_let_answers_go();
    arena_clear(&arena);
    rpc_channel_unref(sent->channel);
    free(sent);
}

/* Takes ownership of the calls in `sent` and of its channel reference. */
static void send_batch(struct sent *sent)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    request_t request = COVEY__INTERNAL__V1__BUNCH_REQUEST__INIT;
    const struct method *method = sent->calls[0]->kind->own ? pass_method : run_method;
    size_t kept = 0;

    arena_init(&arena);
    request.calls = arena_alloc(&arena, sent->count * sizeof(call_t *));
    for (size_t i = 0; i < sent->count; i++) {
        call_t *call = arena_alloc(&arena, sizeof(*call));
        struct error refused = ERROR_INIT;
        covey__internal__v1__bunched_call__init(call);
        if (sent->calls[i]->kind->describe(sent->calls[i], call, &arena, &refused) != STATUS_OK) {
            sent->calls[i]->kind->answered(sent->calls[i], NULL, &refused, true);
            continue;
        }
        request.calls[request.n_calls++] = call;
        sent->calls[kept++] = sent->calls[i];
    }
    sent->count = kept;
    struct md_list metadata = {0};
    if (method == run_method)
        covey_assert(md_add(&metadata, "covey-forwarded", "1"));
    grpc_byte_buffer *buffer = rpc__pack(&request.base, false, &err);
    covey_assert(buffer != NULL); /* far below the limit */
    client__unary_raw(sent->channel, method, buffer, &metadata, NULL, time_mono_ms() + RPC_DEADLINE_MS_DEFAULT, false,
                      on_bunch, sent);
    grpc_byte_buffer_destroy(buffer);
    md_free(&metadata);
    arena_clear(&arena);
}

/* Takes the next batch from the waiting calls. The lock must be held. */
static struct sent *take_waiting_calls(struct rpc_channel *channel)
{
    struct sent *sent = xcalloc(1, sizeof(*sent));
    size_t bytes = 0;
    sent->channel = rpc_channel_ref(channel);
    while (channel->bunch_head != NULL && sent->count < BATCH_CALLS_MAX && bytes < BATCH_BYTES_MAX) {
        struct batched_call *call = channel->bunch_head;
        channel->bunch_head = call->next;
        bytes += call->bytes;
        sent->calls[sent->count++] = call;
    }
    sent->taken = sent->count;
    channel->calls_out += sent->taken;
    return sent;
}

/* After a batch has returned, sends the calls that were collected meanwhile. */
static void send_next(struct rpc_channel *channel, size_t back)
{
    struct sent *sent = NULL;
    pthread_mutex_lock(&channel->bunch_lock);
    channel->calls_out -= back;
    if (channel->bunch_head == NULL)
        channel->bunches--;
    else
        sent = take_waiting_calls(channel);
    pthread_mutex_unlock(&channel->bunch_lock);
    if (sent != NULL)
        send_batch(sent);
}

/* Sends the waiting calls unless enough batches are in flight. */
static void send_waiting(struct rpc_channel *channel, bool single)
{
    struct sent *sent = NULL;
    pthread_mutex_lock(&channel->bunch_lock);
    unsigned max = single && channel->calls_out >= FEW_CALLS ? BATCHES_OF_SINGLES_MAX : BATCHES_IN_FLIGHT_MAX;
    if (channel->bunch_head != NULL && channel->bunches < max) {
        channel->bunches++;
        sent = take_waiting_calls(channel);
    }
    pthread_mutex_unlock(&channel->bunch_lock);
    if (sent != NULL)
        send_batch(sent);
}

static void send_soon(void *ud)
{
    send_waiting(ud, false);
    rpc_channel_unref(ud);
}

static bool is_taken(const struct rpc_channel *channel, const struct method *method, size_t bytes)
{
    return method->route == RPC_ROUTE_LEADER && method != run_method && bytes <= RPC_BRIEF_BYTES_MAX &&
           !atomic_load(&channel->methods_alone[method->index]);
}

static void enqueue_call(struct batched_call *call, struct rpc_channel *channel)
{
    call->next = NULL;
    pthread_mutex_lock(&channel->bunch_lock);
    if (channel->bunch_head == NULL)
        channel->bunch_tail = &channel->bunch_head;
    *channel->bunch_tail = call;
    channel->bunch_tail = &call->next;
    pthread_mutex_unlock(&channel->bunch_lock);
    enum rpc_defer soon = rpc_defer(send_soon, channel);
    if (soon == RPC_DEFER_BOOKED)
        rpc_channel_ref(channel);
    else if (soon == RPC_DEFER_NOT)
        send_waiting(channel, true);
}

void call_batch__abandon(struct rpc_channel *channel)
{
    struct error err = ERROR_INIT;
    error_because(&err, CAUSE_NOT_CONNECTED, STATUS_UNAVAILABLE, "the leader has changed");
    pthread_mutex_lock(&channel->bunch_lock);
    struct batched_call *call = channel->bunch_head;
    channel->bunch_head = NULL;
    pthread_mutex_unlock(&channel->bunch_lock);
    while (call != NULL) {
        struct batched_call *next = call->next;
        call->kind->answered(call, NULL, &err, false);
        call = next;
    }
}

/* ---- calls that a member forwards ---- */

static char *slice_text(struct arena *arena, grpc_slice slice)
{
    return arena_strndup(arena, (const char *)GRPC_SLICE_START_PTR(slice), GRPC_SLICE_LENGTH(slice));
}

static int forwarded_describe(struct batched_call *bunched, call_t *out, struct arena *arena, struct error *err)
{
    const struct rpc_call *call = BUNCHED_CALL(bunched);
    struct md_list list = {0};
    int64_t left = rpc_call_deadline_left_ms(call);
    grpc_byte_buffer_reader reader;

    if (forward__metadata(call, &list, err) != STATUS_OK) {
        md_free(&list);
        return (int)err->code;
    }
    out->path = (char *)call->method->path;
    out->timeout_ms = left == INT64_MAX ? RPC_DEADLINE_MS_DEFAULT : left;
    out->metadata = arena_alloc(arena, (2 * list.count + 1) * sizeof(*out->metadata));
    for (size_t i = 0; i < list.count; i++) {
        out->metadata[out->n_metadata++] = slice_text(arena, list.items[i].key);
        out->metadata[out->n_metadata++] = slice_text(arena, list.items[i].value);
    }
    md_free(&list);
    if (!grpc_byte_buffer_reader_init(&reader, call->payload))
        return error_set(err, STATUS_INTERNAL, "cannot read a request");
    grpc_slice all = grpc_byte_buffer_reader_readall(&reader);
    out->request.len = GRPC_SLICE_LENGTH(all);
    out->request.data = arena_alloc(arena, out->request.len + 1);
    memcpy(out->request.data, GRPC_SLICE_START_PTR(all), out->request.len);
    grpc_slice_unref(all);
    grpc_byte_buffer_reader_destroy(&reader);
    return STATUS_OK;
}

static void forwarded_answered(struct batched_call *bunched, const ProtobufCBinaryData *response,
                               const struct error *outcome, bool answered)
{
    grpc_byte_buffer *buffer = NULL;
    if (outcome->code == STATUS_OK) {
        grpc_slice slice = grpc_slice_from_copied_buffer((const char *)response->data, response->len);
        buffer = grpc_raw_byte_buffer_create(&slice, 1);
        grpc_slice_unref(slice);
    }
    forward__answered(BUNCHED_CALL(bunched), outcome->code, buffer, outcome, answered);
}

static void forwarded_alone(struct batched_call *bunched, struct rpc_channel *channel)
{
    struct rpc_call *call = BUNCHED_CALL(bunched);
    if (call->bunch != NULL) /* the other calls of its batch must not wait for this one */
        call_batch__send_back(call);
    else
        forward__alone(call, channel);
}

bool call_batch__take(struct rpc_call *call, struct rpc_channel *channel)
{
    static const struct batch_kind kind = {false, forwarded_describe, forwarded_answered, forwarded_alone};
    size_t bytes = grpc_byte_buffer_length(call->payload);
    if (!rpc__binding(call->method)->brief || !is_taken(channel, call->method, bytes))
        return false;
    call->bunched = (struct batched_call){.kind = &kind, .method = call->method, .bytes = bytes};
    enqueue_call(&call->bunched, channel);
    return true;
}

/* ---- the gateway's own calls ---- */

struct own {
    struct batched_call bunched;
    struct arena arena; /* holds the request and the response */
    call_t message;
    int64_t deadline_ms;
    void (*done)(int status, const ProtobufCMessage *response, const struct error *err, void *ud);
    void *ud;
};

static void own_free(struct own *own)
{
    arena_clear(&own->arena);
    free(own);
}

static int own_describe(struct batched_call *bunched, call_t *out, struct arena *arena, struct error *err)
{
    struct own *own = (struct own *)bunched;
    int64_t left = own->deadline_ms - time_mono_ms();
    (void)arena;
    (void)err;
    *out = own->message;
    out->timeout_ms = left > 0 ? left : 0;
    return STATUS_OK;
}

static void own_answered(struct batched_call *bunched, const ProtobufCBinaryData *response, const struct error *err,
                         bool answered)
{
    struct own *own = (struct own *)bunched;
    struct error local = *err;
    const ProtobufCMessage *message = NULL;
    (void)answered;
    if (local.code == STATUS_OK) {
        message = codec_unpack_answer(bunched->method->output, response->data, response->len, &own->arena, &local);
        local.code = message != NULL ? STATUS_OK : STATUS_INTERNAL;
    }
    own->done((int)local.code, message, &local, own->ud);
    own_free(own);
}

static void own_alone(struct batched_call *bunched, struct rpc_channel *channel)
{
    struct own *own = (struct own *)bunched;
    const char **metadata = arena_alloc(&own->arena, (own->message.n_metadata + 1) * sizeof(*metadata));
    const char *request_id = NULL;
    size_t count = 0;
    for (size_t i = 0; i + 1 < own->message.n_metadata; i += 2) {
        if (strcmp(own->message.metadata[i], "covey-request-id") == 0) {
            request_id = own->message.metadata[i + 1];
            continue;
        }
        metadata[count++] = own->message.metadata[i];
        metadata[count++] = own->message.metadata[i + 1];
    }
    int64_t left = own->deadline_ms - time_mono_ms();
    struct rpc_options options = {.request_id = request_id, .metadata = metadata, .timeout_ms = left > 0 ? left : 1};
    struct error err = ERROR_INIT;
    ProtobufCMessage *request =
        codec_unpack(bunched->method->input, own->message.request.data, own->message.request.len, &own->arena, &err);
    if (request != NULL)
        rpc_unary_async(channel, bunched->method, request, &options, own->done, own->ud);
    else
        own->done((int)err.code, NULL, &err, own->ud);
    own_free(own);
}

bool rpc_unary_together(struct rpc_channel *channel, const struct method *method, const ProtobufCMessage *request,
                        const struct rpc_options *options,
                        void (*done)(int status, const ProtobufCMessage *response, const struct error *err, void *ud),
                        void *ud)
{
    static const struct batch_kind kind = {true, own_describe, own_answered, own_alone};
    size_t bytes = protobuf_c_message_get_packed_size(request), pairs = 0;
    if (!method->write || method->is_long || method->client_streaming || method->server_streaming ||
        !is_taken(channel, method, bytes))
        return false;
    struct own *own = xcalloc(1, sizeof(*own));
    arena_init(&own->arena);
    own->bunched = (struct batched_call){.kind = &kind, .method = method, .bytes = bytes};
    own->deadline_ms = time_mono_ms() + RPC_DEADLINE_MS_DEFAULT;
    own->done = done;
    own->ud = ud;
    covey__internal__v1__bunched_call__init(&own->message);
    own->message.path = (char *)method->path;
    own->message.request.data = arena_alloc(&own->arena, bytes + 1);
    own->message.request.len = protobuf_c_message_pack(request, own->message.request.data);
    while (options->metadata != NULL && options->metadata[pairs] != NULL)
        pairs++;
    own->message.metadata = arena_alloc(&own->arena, (pairs + 2) * sizeof(char *));
    for (size_t i = 0; i < pairs; i++)
        own->message.metadata[own->message.n_metadata++] = arena_strdup(&own->arena, options->metadata[i]);
    own->message.metadata[own->message.n_metadata++] = "covey-request-id";
    own->message.metadata[own->message.n_metadata++] = arena_strdup(&own->arena, options->request_id);
    enqueue_call(&own->bunched, channel);
    return true;
}

/* ---- receiving side ---- */

struct call_batch {
    struct rpc_call *call; /* a handler's reference */
    atomic_size_t left;    /* unanswered calls, plus one while the handler starts them */
    size_t count;
    struct bunch_answer {
        answer_t message;
        struct error err;
        grpc_byte_buffer *buffer;
    } answers[];
};

static ProtobufCBinaryData bytes_of(const grpc_byte_buffer *buffer)
{
    const grpc_slice *slice = &buffer->data.raw.slice_buffer.slices[0];
    return (ProtobufCBinaryData){GRPC_SLICE_LENGTH(*slice), (uint8_t *)GRPC_SLICE_START_PTR(*slice)};
}

/* rpc__pack() produces one slice; buffers from other sources may have none or many. */
static grpc_byte_buffer *in_one_slice(grpc_byte_buffer *buffer)
{
    grpc_byte_buffer_reader reader;
    if (buffer == NULL || buffer->data.raw.slice_buffer.count == 1)
        return buffer;
    covey_assert(grpc_byte_buffer_reader_init(&reader, buffer));
    grpc_slice all = grpc_byte_buffer_reader_readall(&reader);
    grpc_byte_buffer *joined = grpc_raw_byte_buffer_create(&all, 1);
    grpc_slice_unref(all);
    grpc_byte_buffer_reader_destroy(&reader);
    grpc_byte_buffer_destroy(buffer);
    return joined;
}

static void batch_release(struct call_batch *batch)
{
    if (atomic_fetch_sub(&batch->left, 1) != 1)
        return;
    response_t response = COVEY__INTERNAL__V1__BUNCH_RESPONSE__INIT;
    answer_t **list = xcalloc(batch->count + 1, sizeof(answer_t *));
    for (size_t i = 0; i < batch->count; i++) {
        struct bunch_answer *answer = &batch->answers[i];
        list[i] = &answer->message;
        if (answer->buffer != NULL) /* call_batch__answer() stored it as one slice */
            answer->message.response = bytes_of(answer->buffer);
    }
    response.answers = list;
    response.n_answers = batch->count;
    rpc_settle(batch->call, &response.base, STATUS_OK, NULL);
    for (size_t i = 0; i < batch->count; i++) {
        if (batch->answers[i].buffer != NULL)
            grpc_byte_buffer_destroy(batch->answers[i].buffer);
    }
    free(list);
    free(batch);
}

static bool is_first_answer(struct rpc_call *call)
{
    pthread_mutex_lock(&call->lock);
    bool first = !call->finish_wanted;
    call->finish_wanted = true;
    pthread_mutex_unlock(&call->lock);
    return first;
}

void call_batch__answer(struct rpc_call *call, grpc_byte_buffer *buffer, int status, const struct error *err)
{
    if (!is_first_answer(call)) {
        if (buffer != NULL)
            grpc_byte_buffer_destroy(buffer);
        return;
    }
    struct bunch_answer *answer = &call->bunch->answers[call->bunch_index];
    answer->message.status = status;
    answer->buffer = in_one_slice(buffer);
    if (status != STATUS_OK && err != NULL) {
        answer->err = *err;
        answer->message.text = answer->err.text;
        answer->message.field = answer->err.field;
        answer->message.refusal = (ProtobufCBinaryData){err->refusal_size, answer->err.refusal};
        answer->message.not_leader = err->not_leader;
        answer->message.leader = err->leader;
        answer->message.retry_ms = err->retry_ms;
        answer->message.cause = rpc_never_sent(err) ? CAUSE_NONE : (uint32_t)err->cause;
    }
    call__ended(call);
    batch_release(call->bunch);
}

void call_batch__send_back(struct rpc_call *call)
{
    if (is_first_answer(call)) {
        atomic_store(&call->began_us, 0); /* it is counted when it returns */
        call->bunch->answers[call->bunch_index].message.alone = true;
        call__ended(call);
        batch_release(call->bunch);
    }
    rpc_call_unref(call);
}

/* Starts one call of the batch, as on_new_call() and accept_call() start a gRPC call. */
static void start_one(struct call_batch *batch, size_t index, const call_t *message)
{
    const struct method *method = registry_method_by_path(message->path);
    struct error err = ERROR_INIT;
    if (method == NULL || !rpc__binding(method)->brief) {
        batch->answers[index].message.alone = batch->answers[index].message.never = true;
        batch_release(batch);
        return;
    }
    struct rpc_call *call = call__new(true, method);
    call->bunch = batch;
    call->bunch_index = index;
    call->bunch_call = batch->call;
    call__hold(batch->call); /* the batch owns the request's memory */
    call->endpoint = batch->call->endpoint;
    call->deadline_ms = time_mono_ms() + message->timeout_ms;
    call->metadata.metadata = gpr_malloc((message->n_metadata / 2 + 1) * sizeof(*call->metadata.metadata));
    for (size_t i = 0; i + 1 < message->n_metadata; i += 2) {
        grpc_metadata *item = &call->metadata.metadata[call->metadata.count++];
        memset(item, 0, sizeof(*item));
        item->key = grpc_slice_from_static_string(message->metadata[i]);
        item->value = grpc_slice_from_static_string(message->metadata[i + 1]);
    }
    grpc_slice bytes = grpc_slice_from_static_buffer(message->request.data, message->request.len);
    call->payload = grpc_raw_byte_buffer_create(&bytes, 1);
    if (caller__build(call, &err) == STATUS_OK && bearer__take(call))
        return;
    if (err.code != STATUS_OK || server__admit_caller(call, &err) != STATUS_OK) {
        server__fail(call, err.code, &err);
        return;
    }
    /* A call without a turn waits alone, so that the batch's other calls are answered. */
    if (!turns__take(call) || (!forward__at_once(call) && !forward__brief(call)))
        call_batch__send_back(call);
}

static int run_batch(struct rpc_call *call, const request_t *request, Covey__Internal__V1__BunchResponse **response,
                     struct error *err, void *ud)
{
    if (request->n_calls > BATCH_CALLS_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "more than %d calls in a batch", BATCH_CALLS_MAX);
    struct call_batch *batch = xcalloc(1, sizeof(*batch) + request->n_calls * sizeof(batch->answers[0]));
    batch->call = call;
    batch->count = request->n_calls;
    atomic_init(&batch->left, request->n_calls + 1);
    for (size_t i = 0; i < request->n_calls; i++)
        covey__internal__v1__bunched_answer__init(&batch->answers[i].message);
    bool gathers = rpc_defer_enable(true);
    for (size_t i = 0; i < request->n_calls; i++)
        start_one(batch, i, request->calls[i]);
    if (!gathers)
        rpc_defer_enable(false);
    batch_release(batch); // NOLINT(clang-analyzer-unix.Malloc): releases the handler's reference
    return RPC_LATER;
}

void call_batch__init(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Bunches, Run, run_batch, .brief = true),
                                                  RPC_METHOD(Internal_Bunches, Pass, run_batch, .brief = true)};
    rpc_bind("covey.internal.v1.Bunches", bindings, countof(bindings), NULL);
    run_method = registry_method_by_name("covey.internal.v1.Bunches", "Run");
    pass_method = registry_method_by_name("covey.internal.v1.Bunches", "Pass");
}
