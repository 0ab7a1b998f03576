/* The three modes of a transfer between servers. With pull, the receiver connects to the sender. With push, the sender
 * connects to the receiver. With relay, this program connects to both, and one thread per stream and direction
 * forwards the messages. */
#include "client/cli/commands/instances/transfer.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"

#include "covey/v1/operation.pb-c.h"
#include <stdcountof.h>
#include <stdlib.h>

static const char *const stream_names[] = {"control", "fs"};
enum { STREAMS = countof(stream_names), SIDES = 2 };

struct relay {
    /* By stream and side. A thread reads `stream` and writes to `other`. */
    struct relay_end {
        struct covey_stream *stream, *other;
        pthread_t thread;
        bool running;
    } ends[STREAMS][SIDES];
};

static void *forward_frames(void *ud)
{
    const struct relay_end *end = ud;
    ProtobufCMessage *message = NULL;
    while (client_stream_receive(end->stream, &message, ERROR_IGNORED) == STATUS_OK) {
        Covey__V1__StreamFrame frame = *(const Covey__V1__StreamFrame *)message;
        frame.message_end = true; /* a server sends each message as one frame */
        if (rpc_send(end->other->call, &frame.base, ERROR_IGNORED) != STATUS_OK) {
            break;
        }
    }
    rpc_half_close(end->other->call); /* if this is too early, the operations fail and report it */
    return NULL;
}

static int relay_start(struct relay *relay, struct covey_client *const clients[SIDES], json_t *const operations[SIDES],
                       struct error *err)
{
    for (size_t i = 0; i < STREAMS; i++) {
        for (size_t side = 0; side < SIDES; side++) {
            const char *secret = json_text(json_object_get(operations[side], "metadata"), stream_names[i]);
            if (client_attach(clients[side], json_text(operations[side], "id"), secret, &relay->ends[i][side].stream,
                              err) != STATUS_OK) {
                return error_prefix(err, "Failed to connect to the migration stream \"%s\"", stream_names[i]);
            }
        }
        for (size_t side = 0; side < SIDES; side++) {
            struct relay_end *end = &relay->ends[i][side];
            end->other = relay->ends[i][1 - side].stream;
            end->running = pthread_create(&end->thread, NULL, forward_frames, end) == 0;
            if (!end->running) {
                return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
            }
        }
    }
    return STATUS_OK;
}

static void relay_stop(struct relay *relay)
{
    for (size_t i = 0; i < STREAMS; i++) {
        struct relay_end *ends = relay->ends[i];
        for (size_t side = 0; side < SIDES && ends[side].stream != NULL; side++) {
            rpc_cancel(ends[side].stream->call);
        }
        for (size_t side = 0; side < SIDES && ends[side].running; side++) {
            pthread_join(ends[side].thread, NULL);
        }
        for (size_t side = 0; side < SIDES; side++) {
            covey_stream_free(ends[side].stream);
        }
    }
}

/* Starts the side that waits for a connection. Unless `peer` is NULL, *peer is what the other server needs to connect.
 * The address is checked first, so that no operation holds the object in vain. */
static int start_waiting_side(struct cli *cli, const struct transfer_side *side, json_t **operation, json_t **peer,
                              struct error *err)
{
    char *url = NULL, *certificate = NULL;
    if (peer != NULL && remote_reach(cli, side->client, &url, &certificate, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = side->start(cli, side, NULL, operation, err);
    if (status == STATUS_OK && peer != NULL) {
        *peer = json_pack("{s:s, s:o, s:O}", "certificate", certificate, "operation",
                          json_sprintf("%s/1.0/operations/%s", url, json_text(*operation, "id")), "secrets",
                          json_object_get(*operation, "metadata"));
    }
    free(url);
    free(certificate);
    return status;
}

/* The first side waits for a connection. The second connects to it, unless this program relays. */
static int run_sides(struct cli *cli, const struct transfer_side *const sides[SIDES], json_t *operations[SIDES],
                     struct relay *relay, struct error *err)
{
    struct covey_client *const clients[SIDES] = {sides[0]->client, sides[1]->client};
    json_t *peer = NULL;
    if (start_waiting_side(cli, sides[0], &operations[0], relay == NULL ? &peer : NULL, err) != STATUS_OK ||
        sides[1]->start(cli, sides[1], peer, &operations[1], err) != STATUS_OK ||
        (relay != NULL && relay_start(relay, clients, operations, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* A move may delete the source only after the sender has released it, so both sides must be finished. */
    for (size_t side = SIDES; side-- > 0;) {
        json_auto_t *ended = NULL;
        if (cli_wait(cli, clients[side], operations[side], &ended, err) != STATUS_OK) {
            return (int)err->code;
        }
        json_object_set(operations[side], "metadata", json_object_get(ended, "metadata"));
    }
    return STATUS_OK;
}

int transfer_check_mode(const struct cli *cli, struct error *err)
{
    const char *mode = cli_flag(cli, "image-mode");
    if (mode == NULL || str_eq(mode, "pull") || str_eq(mode, "push") || str_eq(mode, "relay")) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid --mode \"%s\": it must be pull, push or relay", mode);
}

int transfer_run(struct cli *cli, const struct transfer_side *sender, const struct transfer_side *receiver,
                 json_t **received, struct error *err)
{
    const bool push = str_eq(cli_flag(cli, "image-mode"), "push");
    const struct transfer_side *const sides[SIDES] = {push ? receiver : sender, push ? sender : receiver};
    json_t *operations[SIDES] = {NULL, NULL};
    struct relay relay = {0};
    const int status =
        run_sides(cli, sides, operations, str_eq(cli_flag(cli, "image-mode"), "relay") ? &relay : NULL, err);
    for (size_t side = 0; status != STATUS_OK && side < SIDES && operations[side] != NULL; side++) {
        /* It might still be waiting for the other side. */
        (void)client_cancel(sides[side]->client, json_text(operations[side], "id"), ERROR_IGNORED);
    }
    relay_stop(&relay);
    *received = operations[push ? 0 : 1];
    json_object_set(*received, TRANSFER_SENDER, operations[push ? 1 : 0]);
    json_decref(operations[push ? 1 : 0]);
    return status;
}

void transfer_set_source(json_t *request, json_t *peer)
{
    json_t *source = json_object_get(request, "source");
    json_object_set_new(source, "mode", json_string(peer != NULL ? "pull" : "push"));
    if (peer != NULL) {
        json_object_update_new(source, peer);
    }
}
