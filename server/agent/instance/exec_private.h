/* Exec sessions: what exec.c (sessions, their thread), exec_run.c (their commands), console.c (a container's console in place of a command) and stream.c (the
 * clients' streams) share.
 *
 * One thread per session moves all bytes with poll; the streams' callbacks (gRPC queue threads) only put things into the session under its lock and ring
 * its event descriptor. */
#ifndef COVEY_SERVER_EXEC_PRIVATE_H
#define COVEY_SERVER_EXEC_PRIVATE_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/specs.h"
#include <stdatomic.h>

enum { EXEC_SIGNALS_MAX = 16, EXEC_SIGNAL_NUMBER_MAX = 64 };
enum exec_stream_index { EXEC_STDIN, EXEC_STDOUT, EXEC_STDERR, EXEC_CONTROL, EXEC_STREAMS };

/* One Connect call. References: the list of attempts or the session's stream, on_message until its end, on_done. */
struct exec_link {
    struct exec_link *next; /* host->execs->attempts; host->execs->lock */
    atomic_int refs;
    struct host *host;
    struct rpc_call *call;
    int stream;                           /* valid once session is set */
    struct exec_session *_Atomic session; /* set once, at the first frame; holds a reference */
    int64_t since_ms;
    bool explicit_end;                    /* a frame has promised a final one */
    bool owes_receipt;                    /* output_receipt.h; session->lock once it is attached */
    bool owes_end;                        /* the same */
    bool waits_briefly;                   /* the offer was OUTPUT_RECEIPT_BRIEF */
    int64_t receipt_until_ms;             /* for that offer, once the receipt is requested; session->lock */
    bool has_ended;                       /* no more frames arrive; session->lock */
    struct migration_stream *_Atomic carried; /* set once instead of `session`: it is of a migration (migrate.c) */
    char *operation, *secret; /* of a first frame that came before its session; host->execs->lock while the link is on the list */
};

struct exec_stream { /* session->lock */
    char *secret;           /* NULL: no such stream */
    struct exec_link *link; /* NULL: not connected (any more) */
    bool used, lost;
};

struct exec_waiter {
    struct exec_waiter *next;
    struct rpc_call *call;
};

enum screen_state { SCREEN_WAITING, SCREEN_OPEN, SCREEN_CLOSED };

struct exec_session {
    struct exec_session *next; /* host->execs->sessions; host->execs->lock */
    atomic_int refs;           /* table, thread, links */
    struct host *host;
    const struct runtime *runtime;
    char *operation, *logs; /* folder of recorded output */
    char *line; /* for the helper */
    bool interactive, wait, record;
    struct rpc_call *call; /* with a reference: the RunCommand call that replaces all streams (command_call.c); or NULL */
    char *console;        /* the key of the instance whose console it is; NULL: a command */
    bool force, attached; /* it may take the console from another session; it has it. host->execs->lock */
    bool screen;          /* it shows the screen of `console` (screen.c) */
    int event_fd;
    int closed_fd;        /* of a screen: readable once it is closed; otherwise -1 */
    pthread_mutex_t lock; /* everything below */
    pthread_cond_t changed;
    struct exec_stream streams[EXEC_STREAMS];
    struct exec_waiter *waiters;
    struct buf in;          /* from the client to the command */
    bool in_end, in_paused;
    bool in_broken; /* the input broke off before its promised end, so the command is killed and never sees an end */
    bool gateway_lost; /* a stream broke between the members, not at its client */
    bool in_promised; /* RunCommand: only close_stdin ends the input */
    int signals[EXEC_SIGNALS_MAX]; /* waiting to be delivered; more at a time are dropped */
    unsigned signal_count;
    int width, height;      /* of a resize to do; 0: none */
    enum screen_state screen_state;
    unsigned channels;      /* that a screen has open */
    bool kill, cancelled;
    bool call_ended;        /* `call` has its status */
    bool bad_cwd;           /* `error` says why the command cannot enter its directory */
    bool finished;
    int64_t finished_ms;
    int64_t result;
    char error[ERROR_TEXT_MAX];
};

struct exec_table {
    pthread_mutex_t lock; /* protects the fields below; take it before a session's lock */
    struct exec_session *sessions;
    struct exec_link *attempts; /* Connect calls that are not attached to a session yet */
    char cancelled[EXEC_CANCELLED_MAX][HOST_NAME_BYTES_MAX + 1]; /* a ring of commands cancelled before they arrived */
    unsigned cancelled_next;
    const struct migration_lookup *migrations; /* constant */
};

enum exec_option {
    EXEC_FORCE = 1 << 0,
    EXEC_SCREEN = 1 << 1,
};

/* Returns a session without streams and with one reference, or NULL. */
struct exec_session *exec__new(struct host *host, const char *operation, struct error *err);
/* A session of this request, or the one that there is for its operation already: the call waits for its end. console NULL: a command. */
int exec__begin(struct host *host, struct rpc_call *call, const Covey__Internal__V1__ExecRequest *request, const char *console, unsigned options,
                Covey__Internal__V1__ExecResponse **response, struct error *err);
/* Starts the session of a RunCommand call, and returns it with a reference for the caller; or NULL. */
struct exec_session *exec__begin_call(struct host *host, struct rpc_call *call, const Covey__Internal__V1__ExecRequest *request,
                                      struct error *err);
/* What stream__send() and stream__finish_all() do for such a session. */
int command_call__send(struct exec_session *session, int stream, const void *data, size_t len);
void command_call__finish(struct exec_session *session);
/* Before a console's session runs: lets go of who has the console, or refuses. Blocks, bounded. */
int console__claim(struct exec_session *session, struct error *err);

/* Shows the screen until the client leaves or the machine stops. */
int screen__run(struct exec_session *screen, struct error *err);
/* Ends the channels of a screen, also if it never ran. */
void screen__close(struct exec_session *screen);
/* Returns the session for a new channel, or NULL if the screen is closed or has too many. Once its stream is attached,
 * call screen__start_channel(), which takes one reference of each. Neither blocks. */
struct exec_session *screen__new_channel(struct exec_session *screen);
void screen__start_channel(struct exec_session *screen, struct exec_session *session);

/* One command of the control stream: a new window size (both > 0) or a signal (> 0). */
struct exec_control {
    int width, height;
    int signal;
};
/* False: not a command that we know, or not valid. */
bool exec__control_parse(const char *text, struct exec_control *out);
/* Bytes of the first command of several; 0: there is none. */
size_t exec__control_length(const char *text, size_t len);

/* Runs the command to its end, with s->result and s->error; an error if it could not begin. */
int exec__run(struct exec_session *s, struct error *err);
void exec__unref(struct exec_session *session);
void exec__ring(struct exec_session *session);
struct exec_session *exec__find(struct host *host, const char *operation); /* with a reference; NULL if none */
/* A frame to a connected stream. STATUS_OK, RESOURCE_EXHAUSTED (try again later) or else: lost. */
int stream__send(struct exec_session *session, int stream, const void *data, size_t len, bool end);
/* Whether output that was sent to this stream may still wait in a member's memory. */
bool stream__awaits_receipt(struct exec_session *session, int stream);
/* Whether the gateway has neither confirmed this stream's output nor reported that its client has left. */
bool stream__is_unconfirmed(struct exec_session *session, int stream);
/* Ends all streams of a finished session. */
void stream__finish_all(struct exec_session *session);
void stream__resume(struct exec_session *session, int stream);
void stream__tick(struct host *host, bool all);

#endif
