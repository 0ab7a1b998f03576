/* libcovey inside: the same calls with jansson values and the project's own error type. For the library's files and the command line. */
#ifndef COVEY_CLIENT_CLIENT_H
#define COVEY_CLIENT_CLIENT_H

#include "client/include/covey/covey.h"
#include "covey/v1/event.pb-c.h"
#include "members.h"
#include "proto/rpc/rpc.h"
#include <stdatomic.h>
#include "proto/core/json_text.h"

enum {
    CLIENT_CONNECT_MS = 15 * 1000,            /* a command makes one attempt, and the server may be overloaded */
    CLIENT_TIMEOUT_MS = 60 * 1000,            /* one call */
    CLIENT_LONG_TIMEOUT_MS = 10 * 60 * 1000,  /* one call of a method declared long */
    CLIENT_WAIT_SLICE_S = 1,                  /* one WaitOperation: bounds the delay of progress and of an interruption */
    CLIENT_WAIT_GRACE_MS = 15 * 1000,         /* over the slice, before a WaitOperation without an answer is given up */
    CLIENT_WAIT_RETRIES_MAX = 120,            /* consecutive failures to reach the server while waiting (the daemon may restart in a join) */
    CLIENT_CHUNK_BYTES = 32 * 1024,           /* data in one frame of an exec stream */
};

struct covey_client {
    struct client_members *members; /* NULL if the client cannot change its member */
    struct rpc_channel *channel;    /* only without `members` */
    char *name; /* path or address, for texts */
    struct covey_token_source tokens;
    atomic_bool token_accepted; /* a call with a token has succeeded */
};

struct covey_stream {
    struct rpc_call *call;
    const struct method *method;
    struct covey_client *client;
    struct client_link link; /* the member that has the call */
    struct arena arena; /* of the message received last */
    bool ended;         /* data streams: the peer's end of data has been seen */
    bool begun, owes_end; /* a first message was sent; it has promised a final one, which has not followed yet */
};

int client_connect_local(const char *dir, struct covey_client **client, struct error *err);
/* A client that learns the members of the cluster at `address`, and uses any of them. identity may be NULL. */
struct covey_client *client_connect_cluster(const char *address, const char *fingerprint, const struct identity *identity);
/* These three check the client's member if that is due, and so may block. Texts are valid as long as the client. */
const char *client_address(struct covey_client *client);      /* of the member in use */
const char *client_sole_project(struct covey_client *client); /* "" unless the client is restricted to one project */
bool client_can_continue(struct covey_client *client);        /* it can change its member, and has one that serves */
/* Whether the failure may be that of the client's member or of the connection to it. */
bool client_is_loss(const struct error *failure);
/* A client of this address alone. fingerprint "" accepts any certificate: only to learn it. identity may be NULL. */
struct covey_client *client_connect_tls(const char *address, const char *fingerprint, const struct identity *identity);
int client_server_certificate(const char *address, int64_t timeout_ms, char **pem, char fingerprint[FINGERPRINT_SIZE], struct error *err);
/* "Profiles/GetProfile", "covey.v1.Profiles/GetProfile", "covey.v1.Profiles.GetProfile"; NULL and err if there is no such method. */
const struct method *client_method(const char *name, struct error *err);
/* Consumes `request` (NULL = {}). *response may be NULL if not wanted; *etag (may be NULL) is malloc'ed or NULL. */
int client_call(struct covey_client *client, const char *method, json_t *request, json_t **response, struct error *err);
int client_call_etag(struct covey_client *client, const char *method, json_t *request, json_t **response, char **etag, struct error *err);
int client_call_options(struct covey_client *client, const char *method, json_t *request, json_t **response, char **etag,
                        const struct covey_options *options, struct error *err);
/* A unary call with messages. The response lives in `arena`. */
int client_call_message(struct covey_client *client, const struct method *method, const ProtobufCMessage *request, ProtobufCMessage **response,
                        struct arena *arena, const struct covey_options *options, struct error *err);
/* A message from JSON (values as in codec_from_written) with the keys update_mask and if_match (they have no JSON form of their own). `request` is borrowed. */
ProtobufCMessage *client_message(const struct method *method, const json_t *request, struct arena *arena, struct error *err);
json_t *client_json(const ProtobufCMessage *message, struct error *err);

struct client_authorization {
    char *value; /* the caller frees it */
    const char *metadata[3];
};
/* Adds the client's token to `options`, if it uses tokens. Begin with a zeroed `authorization`; a second call with the
 * same one means that the server has refused the token. */
int client_authorize(struct covey_client *client, struct client_authorization *authorization,
                     struct rpc_options *options, struct error *err);
/* gRPC reports a call that a stopping daemon has dropped as CANCELLED. This makes it UNAVAILABLE, like a broken
 * connection, so that waits continue after the restart. Returns the status. */
int client_map_status(int status, struct error *err);
/* rpc_open() with the client's token and member. On success, the caller releases *link, unless `link` is NULL. */
struct rpc_call *client_open(struct covey_client *client, const struct method *method, const ProtobufCMessage *request,
                             int64_t timeout_ms, struct client_link *link, struct error *err);
int client_stream_open(struct covey_client *client, const char *method, json_t *request, int64_t timeout_ms, struct covey_stream **stream,
                       struct error *err);
int client_stream_send(struct covey_stream *stream, json_t *message, struct error *err); /* consumes message */
/* The first message promises a final one, if its type can (proto/rpc/input_end.h). Use rpc_send() only for the data between them. */
int client_stream_send_message(struct covey_stream *stream, ProtobufCMessage *message, struct error *err);
/* Confirms that the input is complete, and closes the request stream. */
int client_stream_close_send(struct covey_stream *stream);
int client_stream_receive(struct covey_stream *stream, ProtobufCMessage **message, struct error *err); /* valid until the next receive */
int client_stream_status(struct covey_stream *stream, struct error *err); /* waits for the end of the call */
int client_attach(struct covey_client *client, const char *operation, const char *secret, struct covey_stream **stream, struct error *err);
int client_attach_write(struct covey_stream *stream, const void *data, size_t len, struct error *err);
int client_attach_end(struct covey_stream *stream, struct error *err);
int client_attach_control(struct covey_stream *stream, const char *command, struct error *err);
/* Data in *data (valid until the next read); STATUS_OUT_OF_RANGE at the end. */
int client_attach_read(struct covey_stream *stream, const uint8_t **data, size_t *len, struct error *err);

typedef bool (*client_progress)(const json_t *operation, void *ud);
int client_wait(struct covey_client *client, const char *id, int64_t timeout_ms, client_progress progress, void *ud, json_t **operation,
                struct error *err);
/* For an operation whose data streams this process reads. Once *broken, a server that is out of reach is not waited for: the session ended with them. */
int client_wait_session(struct covey_client *client, const char *id, const atomic_bool *broken, json_t **operation, struct error *err);
/* The outcome of an operation that is final already: true, with *status and err set; false while it runs. */
bool client_final(const json_t *operation, int *status, struct error *err);
int client_cancel(struct covey_client *client, const char *id, struct error *err);

typedef bool client_event_fn(const Covey__V1__Event *event, void *ud);
/* Passes events to `handle` until that returns false; the first has no type and confirms the watch. `filter` is a borrowed WatchRequest without a position. */
int client_watch(struct covey_client *client, const json_t *filter, uint64_t from, client_event_fn *handle, void *ud, struct error *err);

/* Token texts. `operation` borrowed; *token malloc'ed. */
int token_encode(const json_t *operation, char **token, struct error *err);
int token_encode_trust(const json_t *operation, char **token, struct error *err);
/* A new reference; errors carry the prefix "Invalid cluster join token: ". */
json_t *token_decode(const char *text, struct error *err);
/* Whether the text is a client certificate token; gives its JSON. */
json_t *token_decode_trust(const char *text);

int covey__result(int status, const struct error *from, struct covey_error *to);

#endif
