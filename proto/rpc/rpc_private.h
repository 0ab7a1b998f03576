/* What the files of this folder share: the call object, tags, worker pools, policy. Nobody outside proto/rpc includes it. */
#ifndef COVEY_RPC_PRIVATE_H
#define COVEY_RPC_PRIVATE_H

#include "response_warnings.h"
#include "rpc.h"
#include <grpc/byte_buffer.h>
#include <grpc/byte_buffer_reader.h>
#if __has_include(<grpc/credentials.h>) /* newer cores have moved declarations there */
#include <grpc/credentials.h>
#endif
#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#include <pthread.h>
#include <stdatomic.h>

enum {
    RPC_LONG_MAX = 512,              /* threads for streams and `long` methods; beyond: RESOURCE_EXHAUSTED */
    RPC_CQ_THREADS_MAX = 8,          /* one per two cores, at most */
    RPC_THREAD_IDLE_MS = 10 * 1000,  /* an idle worker ends after this */
    RPC_FORWARDS_MAX = 3,            /* a call that was forwarded so often is in a loop */
    RPC_FIRST_MESSAGE_MS = 10 * 1000, /* a stream that is routed by its first message must send it within this time */
    RPC_RETRY_MS_MAX = 10 * 1000,    /* how long a call looks for a leader */
    RPC_RETRY_PAUSE_MS_MIN = 20,
    RPC_RETRY_PAUSE_MS_MAX = 200,
    RPC_UNARY_SLOTS_MAX = 64,        /* calls requested ahead per unary method, grown by use (idle methods keep few: memory) */
    RPC_STREAM_SLOTS_MAX = 8,
    RPC_SLOTS_MIN = 2,
    RPC_UNIX_USERS_MAX = 16,         /* server objects per local socket, one per user; later users share one */
    RPC_CONNECTIONS_MAX = 4096,      /* open at a time to a server that is given its connections */
    RPC_FRAME_BYTES_MAX = 256 << 10, /* of HTTP/2, that the peer may send: below a millisecond for who waits behind it */
    RPC_STREAMS_MAX = 4096,          /* of one connection; beyond: the client waits */
    RPC_STRANGER_MS = 30 * 1000,     /* how long one may stay so */
    RPC_STRANGER_BYTES_MAX = 64 << 10, /* what one may send meanwhile: a certificate and a few calls */
    RPC_STRANGER_LOUD_MS = 2000,     /* unless that comes at once */
    RPC_STRANGERS_BYTES_MAX = 1 << 20, /* and all together. A stream costs them 20 bytes and us 15 KiB */
    RPC_STRANGERS_LOUD_BYTES_MAX = 64 << 20, /* what all of them may send within RPC_STRANGER_LOUD_MS: gRPC buffers a request before we see its caller */
    RPC_STRANGER_CALLS_MAX = 128,    /* at a time, so that they cannot take all threads; beyond: RESOURCE_EXHAUSTED */
    RPC_BRIEF_BYTES_MAX = 64 << 10,  /* larger requests are unpacked by worker threads */
    RPC_WAIT_SLACK_MS = 2000,        /* gRPC ends a call at its deadline; our own waits end this much later at the latest */
};

/* Everything given to a completion queue starts with this. */
struct tag {
    void (*fn)(struct tag *tag, bool ok);
    /* Hands what we wrote to the queue thread in a way that race detectors can see: gRPC's own hand-over is invisible to them. */
    atomic_uint posted;
};
extern atomic_size_t rpc__open_tags; /* posted, and their function has not returned yet */
static inline struct tag *tag_post(struct tag *tag)
{
    atomic_fetch_add_explicit(&rpc__open_tags, 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&tag->posted, 1, memory_order_release);
    return tag;
}

/* A message that waits to be written. `done` (may be NULL) runs once without locks held: written (ok) or dropped. */
struct outgoing {
    struct outgoing *next;
    grpc_byte_buffer *buffer;
    size_t size;
    void (*done)(void *ud, bool ok);
    void *ud;
};

struct done_hook {
    struct done_hook *next;
    void (*fn)(struct rpc_call *call, void *ud);
    void *ud;
};

struct task { /* work for a pool; owned by whoever embeds it */
    struct task *next;
    void (*run)(struct task *task);
};

struct batch_kind;
struct batched_call { /* a call that waits for the next bunch, or is in one */
    struct batched_call *next;
    const struct batch_kind *kind;
    const struct method *method;
    size_t bytes;
};
#define BUNCHED_CALL(pointer) ((struct rpc_call *)((char *)(pointer) - offsetof(struct rpc_call, bunched)))

/* A header by which a client stream announces that its first message is also its last. The server then need not wait
 * for the half close, and can forward the call like a unary one. It reads no further message. A server that ignores
 * the header sees an ordinary stream. */
#define SINGLE_MESSAGE_KEY "covey-single-message"
/* Present if a member forwards a call that its client made with gRPC; see rpc_call_is_grpc(). */
#define GRPC_CALLER_KEY "covey-caller-grpc"

struct rpc_call {
    atomic_int refs;  /* all references: users, batches, tasks */
    atomic_int users; /* those of rpc_call_ref; the last one gone ends the call */
    bool is_server;
    const struct method *method;
    grpc_call *call;
    int64_t deadline_ms; /* monotonic; INT64_MAX = none */
    struct tag recv_tag, send_tag, end_tag;

    /* server: set before the handler runs, constant afterwards */
    struct endpoint *endpoint;
    struct caller caller;
    bool peer_member, from_unix, claimed; /* the peer itself is a member; local socket; it spoke for somebody else */
    char passed_by[FINGERPRINT_SIZE];     /* the member's certificate that passed the call on, "" = none */
    unsigned forwarded;
    _Atomic int64_t began_us; /* 0 once the call has been counted (call_stats.c) */
    atomic_bool first_observed;  /* call_observer.c has seen the stream's first message */
    _Atomic(char *) description; /* of that message; may be NULL */
    char request_id[37];
    grpc_metadata_array metadata; /* received: initial (server), initial (client) */
    grpc_auth_context *auth;
    grpc_byte_buffer *payload; /* the single request, kept for forwarding */
    struct arena arena;
    const ProtobufCMessage *request;
    const void *object; /* rpc_call_set_object */
    int more;           /* rpc_forward_more(), until it is forwarded; -1 */
    struct task task;
    int (*work)(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err); /* of rpc_work */
    void *work_ud;
    struct error *here_error; /* set by rpc_here(), whose handler stays on its thread: rpc_work() then runs at once, without a response */
    bool confirmed; /* by policy.confirm, set before the task is submitted */
    struct batched_call bunched;      /* on its way to the leader */
    struct call_batch *bunch;         /* it came in one: there is no gRPC call, and the answer goes there */
    size_t bunch_index;
    struct rpc_call *bunch_call; /* … whose memory it uses */
    bool of_stranger; /* it is counted in rpc__stranger_calls */
    uint16_t peer_port; /* TLS: of the connection's other end */
    char peer_address[64]; /* TLS: the same end as "address:port"; the caller's address may be claimed */
    struct open_call *open; /* its entry in open_calls.c, under that file's lock; NULL = none */
    /* server, unary, routed: the search for the leader; only one thread at a time is in it */
    unsigned attempt;
    int64_t route_until_ms;
    bool routed, maybe_done; /* went through policy.route; an earlier attempt may have been executed */
    struct error *last_error;

    pthread_mutex_t lock; /* protects everything below */
    pthread_cond_t changed;
    grpc_byte_buffer *incoming; /* target of the outstanding RECV_MESSAGE */
    grpc_byte_buffer *unread;   /* received, not taken */
    bool reading, read_end, read_failed, read_paused, in_callback, resume_wanted, end_told;
    bool heard; /* the first message was taken; its reader alone uses it */
    bool single; /* server: `unread` is the only message of a client stream (SINGLE_MESSAGE_KEY) */
    bool (*on_message)(struct rpc_call *call, const ProtobufCMessage *message, void *ud);
    bool (*on_raw)(struct rpc_call *call, grpc_byte_buffer *buffer, void *ud); /* takes buffer; NULL at the end */
    void *on_message_ud;

    struct outgoing *out_head, **out_tail, *out_active;
    size_t out_bytes;
    bool sending, initial_sent, send_broken;
    bool close_wanted, closed; /* client: half close */

    bool finish_wanted, finish_sent; /* server: rpc_finish was called; its batch was started */
    bool unwatched; /* server: gRPC was not asked for the call's end yet: brief calls spare that until they are answered */
    bool ends;      /* the batch under way tells it, too */
    int finish_status;
    struct error *finish_error;
    struct warning_texts warnings; /* server: for the response */

    bool done;      /* the call ended (close on server, status on client) */
    int cancelled;  /* server: out value of RECV_CLOSE_ON_SERVER */
    struct done_hook *hooks;

    /* client */
    struct rpc_channel *channel;
    grpc_metadata_array trailing;
    grpc_status_code status;
    grpc_slice status_details;
};

struct rpc_channel {
    atomic_int refs;
    grpc_channel *channel;
    struct tls_pin *pin; /* NULL for local sockets */
    char *peer;          /* who is at the other end, for texts */
    _Atomic(void *) *methods; /* registered call handles by method index */
    atomic_bool *methods_alone;               /* by index: the peer takes none of these in bunches */
    pthread_mutex_t bunch_lock; /* protects the rest */
    unsigned bunches;           /* under way */
    size_t calls_out;           /* in them */
    struct batched_call *bunch_head, **bunch_tail; /* calls for the next one */
};

/* ---- rpc.c ---- */
extern struct rpc_policy rpc__policy; /* zero until rpc_set_policy */
extern _Thread_local bool rpc__on_queue_thread;
unsigned rpc__queue_count(void);
grpc_completion_queue *rpc__queue(unsigned index); /* modulo the count */
grpc_completion_queue *rpc__next_queue(void);      /* round robin */
struct binding { rpc_handler handler; rpc_adapter adapter; rpc_typed_handler typed; void *ud; bool brief; bool bound; /* the service is */ };
const struct binding *rpc__binding(const struct method *method);
bool rpc__is_grpc_service(const struct method *method);
bool rpc__method_long(const struct method *method);
gpr_timespec rpc__timespec(int64_t deadline_ms); /* monotonic ms to gRPC's form */
int64_t rpc__mono_ms(gpr_timespec deadline);
void rpc__cond_init(pthread_cond_t *cond); /* on the monotonic clock */
/* Waits for a signal until the monotonic time (INT64_MAX = no limit); false at the limit. */
bool rpc__cond_wait(pthread_cond_t *cond, pthread_mutex_t *lock, int64_t until_ms);
/* Packs a message (NULL: an empty one); NULL with an error when it is larger than CODEC_MESSAGE_MAX or, of a server (`answer`), CODEC_ANSWER_MAX. */
grpc_byte_buffer *rpc__pack(const ProtobufCMessage *message, bool answer, struct error *err);
ProtobufCMessage *rpc__unpack(const ProtobufCMessageDescriptor *descriptor, grpc_byte_buffer *buffer, bool answer, struct arena *arena, struct error *err);

/* Metadata under construction: keys are constants, values are copied. Sized for what we send; asserts when full. */
enum { RPC_METADATA_MAX = 48 };
struct md_list {
    size_t count;
    grpc_metadata items[RPC_METADATA_MAX];
};
bool md_add_slices(struct md_list *list, grpc_slice key, grpc_slice value); /* takes new references; false when full */
bool md_add(struct md_list *list, const char *key, const char *value); /* false: not a legal key or value, or full */
void md_free(struct md_list *list);
/* Copies the value into out; false if absent or too long. */
bool md_get(const grpc_metadata_array *array, const char *key, char *out, size_t size);
bool md_has(const grpc_metadata_array *array, const char *key);

/* ---- error_metadata.c ---- */
void rpc__error_to_md(const struct rpc_call *call, struct md_list *list); /* the trailers of a failed server call */
void rpc__error_from_md(const grpc_metadata_array *array, struct error *err);

/* ---- pool.c ---- */
struct pool;
struct pool *pool__create(const char *name, unsigned threads_max, unsigned queue_max);
void pool__destroy(struct pool *pool); /* runs what is queued, then joins */
bool pool__submit(struct pool *pool, struct task *task); /* false: full */
/* Runs after delay_ms on `pool`; when that is full then, later. */
void pool_submit_later(struct pool *pool, struct task *task, int64_t delay_ms);
void pool_timer_stop(void); /* runs what waits at once, joins the timer thread */
extern struct pool *rpc__pool_public, *rpc__pool_agent, *rpc__pool_long;
struct pool *rpc__pool_of(const struct method *method);

/* ---- call.c ---- */
#define CALL_OF(tag_pointer, member) ((struct rpc_call *)((char *)(tag_pointer) - offsetof(struct rpc_call, member)))
extern atomic_uint rpc__stranger_calls;
struct rpc_call *call__new(bool is_server, const struct method *method); /* one user reference */
void call__hold(struct rpc_call *call);
void call__drop(struct rpc_call *call);
void call__on_recv(struct tag *tag, bool ok);   /* call_read.c, as are the next two */
void call__read_locked(struct rpc_call *call); /* starts RECV_MESSAGE unless one is outstanding or the end was reached */
void call__read_ahead(struct rpc_call *call);  /* the next message comes while the caller works on the one that it has taken */
void call__send_locked(struct rpc_call *call); /* starts the next write batch */
void call__watch_end(struct rpc_call *call);   /* an `unwatched` call is to hear of its end before its answer */
void call__ended(struct rpc_call *call);       /* sets done, wakes, drops what is queued, runs hooks */
/* Queues a buffer (taken). Never waits. `done` runs also when the call is over already. */
void call__send_raw(struct rpc_call *call, grpc_byte_buffer *buffer, void (*done)(void *ud, bool ok), void *ud);
/* The next message, in call->arena, left to whoever reads the call afterwards. Blocks until it is there, for at most `wait_ms`. */
int call__peek(struct rpc_call *call, ProtobufCMessage **message, int64_t wait_ms, struct error *err);
/* What rpc_send() does with a packed message (taken). */
int call__send_buffer(struct rpc_call *call, grpc_byte_buffer *buffer, bool wait, struct error *err);
/* After call__peek(): if that message is the stream's only one, makes it the call's `payload` and returns true. */
bool call__take_as_payload(struct rpc_call *call);
/* The two halves of rpc_recv(): the next message as it came, and its content (the buffer is taken). */
int call__take(struct rpc_call *call, grpc_byte_buffer **buffer, struct error *err);
int call__open(struct rpc_call *call, grpc_byte_buffer *buffer, ProtobufCMessage **message, struct arena *arena, struct error *err);
void call__on_raw(struct rpc_call *call, bool (*fn)(struct rpc_call *call, grpc_byte_buffer *buffer, void *ud), void *ud);
void call__client_status(struct rpc_call *call, struct error *err); /* after done: status as an error value */

/* ---- server.c, local_socket.c, caller.c ---- */
struct rpc_server {
    pthread_mutex_t lock; /* protects endpoints and their `stopped` */
    pthread_cond_t changed;
    struct endpoint *endpoints;
    unsigned endpoint_count;
    struct tls_server *tls;
    int port;
    struct handover *handover; /* NULL: it listens itself */
    /* local socket */
    char *path;
    int64_t group;
    int listen_fd, stop_fd;
    pthread_t accept_thread;
    grpc_server_credentials *insecure;
};
struct endpoint { /* one grpc_server with what its callers have in common */
    struct endpoint *next;
    struct rpc_server *owner;
    struct handover *handover; /* the owner's */
    grpc_server *server;
    void **methods;      /* registered handles by method index */
    pthread_mutex_t lock; /* protects slots, pending */
    unsigned *slots;      /* requested calls by method index, the last for unknown paths */
    unsigned pending;     /* requested calls in all */
    bool is_unix, stopped;
    uint32_t uid;
    bool shared; /* the one for all users beyond RPC_UNIX_USERS_MAX */
    char username[FINGERPRINT_SIZE];
    struct tag shutdown_tag;
};
struct rpc_server *server__new(void);
struct endpoint *server__endpoint_new(struct rpc_server *server, bool is_unix);
void server__endpoint_start(struct endpoint *endpoint);
int caller__build(struct rpc_call *call, struct error *err);  /* fills caller, peer_member, forwarded, request id */
/* roles.c: finds the permissions of the call's caller, and checks the method's access and role. */
int roles__authorize(struct rpc_call *call, struct error *err);
int roles__check(const struct rpc_call *call, const struct caller *caller, struct error *err); /* only checks */
int roles__check_project(const struct method *method, const struct caller *caller, const char *project, struct error *err);
void roles__to_md(const struct caller *caller, struct md_list *list);
/* The project that the request names in the method's project field `index`; NULL if that optional field is empty. */
const char *scope__project(const struct method *method, const ProtobufCMessage *request, size_t index);
/* Holds the method's scope for a request, or for the first message of a stream: PERMISSION_DENIED, INVALID_ARGUMENT. */
int scope__check(const struct rpc_call *call, const ProtobufCMessage *request, struct error *err);
void caller__to_md(const struct rpc_call *call, struct md_list *list); /* for forwarding and on_behalf_of */
/* Sends the final batch of a unary call or marks the status of a stream; `buffer` (may be NULL) is taken. No retry logic. */
void server__finish_raw(struct rpc_call *call, grpc_byte_buffer *buffer, int status, const struct error *err);
void server__dispatch(struct rpc_call *call); /* worker thread: unpacks the request if that was not done, then forward__dispatch() */
void server__run_local(struct rpc_call *call); /* worker thread; takes the handler's reference */
int server__admit_caller(struct rpc_call *call, struct error *err); /* after caller__build: may it call this method? */
/* Unpacks a unary request or the first message of a stream, unless it is too large for its caller. */
ProtobufCMessage *server__unpack_first(const struct rpc_call *call, grpc_byte_buffer *buffer, struct arena *arena, struct error *err);
void server__fail(struct rpc_call *call, int status, const struct error *err); /* finish without retry, gives the handler's reference back */

/* ---- open_calls.c ---- */
bool open_calls__stays_open(const struct method *method); /* a stream, or a read that may wait */
int open_calls__register(struct rpc_call *call, struct error *err); /* after server__admit_caller; fails at a limit */
void open_calls__note_request(const struct rpc_call *call, const ProtobufCMessage *request);

/* ---- bearer.c ---- */
/* After caller__build: verifies the call's token, if it has one. True: it took the handler's reference, and has refused the call or will pass it to server__accept(). */
bool bearer__take(struct rpc_call *call);
void bearer__challenge_to_md(struct md_list *list);
void server__accept(struct rpc_call *call); /* server.c: admits and starts an authenticated call; takes the handler's reference */

/* ---- inflate.c ---- */
/* Replaces a compressed message of the call's caller by its content; others, and NULL, stay as they are. */
int server__inflate(const struct rpc_call *call, grpc_byte_buffer **buffer, struct error *err);

/* ---- handover.c ---- */
#define HANDOVER_TARGET "external:covey" /* what such a server "listens" on, and the argument's key */
struct handover;
struct handover *handover__create(const char *directory, struct error *err); /* NULL after a failure */
char *handover__target(const struct handover *handover); /* for grpc_server_add_http2_port; the caller frees it */
grpc_arg handover__arg(struct handover *handover); /* for grpc_server_create; the object must outlive the server */
int handover__check(const struct handover *handover, int port, struct error *err); /* with the result of that function */
void handover__take(struct handover *handover, int fd); /* after grpc_server_start; one thread at a time */
/* A trusted caller has made this call: its connection is no stranger's. Any thread. */
void handover__trusted(struct handover *handover, const struct rpc_call *call);
/* The descriptor of the connection from this port, as far as that is known; it may be closed at any moment. -1: none. Any thread. */
int handover__socket(const struct handover *handover, uint16_t port);
/* Closes connections of strangers that went beyond a limit; whether any is left. The thread that takes. */
bool handover__look(struct handover *handover);
void handover__destroy(struct handover *handover);

/* ---- hold.c ---- */
void hold__connection(const struct rpc_call *call); /* the call is about to be answered */

/* ---- defer.c ---- */
bool defer__waits(void);          /* something is booked */
void defer__event(void);          /* the queue had one */
void defer__run(void);

/* ---- tls.c ---- */
void tls_init(void);
struct tls_server; /* the identity that new handshakes use */
struct tls_server *tls_server_create(const struct identity *identity);
void tls_server_set(struct tls_server *tls, const struct identity *identity);
void tls_server_destroy(struct tls_server *tls); /* after the grpc_server */
grpc_server_credentials *tls_server_credentials(struct tls_server *tls);
struct tls_pin *tls_pin_create(const char *fingerprint, const char *alt_fingerprint);
struct tls_pin *tls_pin_create_asking(bool (*accept)(void *ud, const char *fingerprint), void *ud);
void tls_pin_unref(struct tls_pin *pin);
char *tls_pin_cert(struct tls_pin *pin);
grpc_channel_credentials *tls_channel_credentials(struct tls_pin *pin, const struct identity *identity);

/* ---- client.c ---- */
/* One unary call with raw bytes. `done` runs once on a queue thread; response (NULL on error) is the callee's to destroy; answered = the
 * status came from a covey server, not from a broken connection. */
typedef void (*unary_done)(void *ud, int status, grpc_byte_buffer *response, const struct error *err, bool answered);
void client__unary_raw(struct rpc_channel *channel, const struct method *method, grpc_byte_buffer *request, const struct md_list *metadata,
                       struct rpc_call *parent, int64_t deadline_ms, bool wait_for_ready, unary_done done, void *ud);
/* Opens a stream; `request` (may be NULL) is sent and closed. Returns one user reference. */
struct rpc_call *client__open_raw(struct rpc_channel *channel, const struct method *method, grpc_byte_buffer *request, const struct md_list *metadata,
                                  const struct rpc_call *parent, int64_t deadline_ms, bool wait_for_ready);


/* ---- forward.c ---- */
void forward__dispatch(struct rpc_call *call); /* worker thread: routes, then forwards or runs here; takes the handler's reference */
bool forward__routes_by_first_message(const struct method *method);
/* Queue thread: forwards the call if the policy knows where to; takes the handler's reference then. */
bool forward__at_once(struct rpc_call *call);
/* Queue thread: runs a brief handler if the call belongs here; takes the handler's reference then. */
bool forward__brief(struct rpc_call *call);
/* True when the failed call will be tried again elsewhere (the dispatcher keeps its own reference then). */
bool forward__retry(struct rpc_call *call, int status, const struct error *err, bool answered);

/* Passes a unary call on by itself; takes the handler's reference. */
void forward__alone(struct rpc_call *call, struct rpc_channel *channel);
/* The other member's answer to a call, or what became of the way there; takes `response` and the handler's reference. */
void forward__answered(void *call, int status, grpc_byte_buffer *response, const struct error *err, bool answered);
int forward__metadata(const struct rpc_call *call, struct md_list *list, struct error *err); /* for the next hop */

/* ---- call_batch.c ---- */
void call_batch__init(void);
/* Passes a brief call on together with others; takes the handler's reference then. */
bool call_batch__take(struct rpc_call *call, struct rpc_channel *channel);
/* Fails the calls that wait for the next batch to a former leader, so that they are routed again. */
void call_batch__abandon(struct rpc_channel *channel);
/* The end of a call that came in a bunch: its answer, or that it is to come alone (gives the handler's reference back). */
void call_batch__answer(struct rpc_call *call, grpc_byte_buffer *buffer, int status, const struct error *err);
void call_batch__send_back(struct rpc_call *call);

/* ---- health.c, reflection.c ---- */
void health__init(void);
void health__shutdown(void);
void reflection__init(void);

#endif
